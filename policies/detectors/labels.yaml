# Personal data and secrets that only their label gives away: `dateOfBirth`, "Geburtsdatum: ...", "my PIN is ...".
# policies/output/label_table.py describes the keys, and policies/output/labels.py applies them.
#
# Write labels in lower case, with commas between them. A space also matches `_`, `-` and nothing, so `date of birth`
# covers `date_of_birth` and `dateOfBirth`. A `*` at either end lets the word continue there, as in `doğum tarihi*`.
# Patterns are for Python's `re` and ignore case. `{letter}` is a letter of any script, `{end}` is the end of a number,
# and \x01 is between a field's name and its value. Give every repetition that can fail an upper bound.
kinds:
  - id: birth_date_by_word
    class: birth_date
    labels:
      en: date of birth, birth date, birthday, dob, d.o.b, born
      de: geburtsdatum, geburtstag, geboren, geb.
      fr: date de naissance, date naissance, né le, née le
      es: fecha de nacimiento, fecha nacimiento, nacido el, nacida el, nací el
      pt: data de nascimento, data nascimento, nascido em, nascida em, nasci em
      it: data di nascita, data nascita, nato il, nata il
      nl: geboortedatum
      pl: data urodzenia, datę urodzenia, urodzony, urodzona
      ru: дата рождения, дату рождения, день рождения, родился, родилась
      tr: doğum tarihi*
      ar: تاريخ الميلاد, تاريخ ميلاد*, تاريخ الولادة
      hi: जन्म तिथि, जन्म की तारीख, जन्म तारीख
      zh: 出生日期, 出生年月日, 出生于, 生日
      ja: 生年月日, 誕生日
      ko: 생년월일, 생일
    parts: year, month, day, date
    shapes:
      - pattern: &date >-
          (?:(?:19|20)[0-9]{2}(?:[-/. ]|\s?[年년]\s?)[01]?[0-9](?:[-/. ]|\s?[月월]\s?)[0-3]?[0-9][日일]?
          | [0-3]?[0-9][-/. ]\ ?[0-3]?[0-9][-/. ]\ ?(?:19|20)?[0-9]{2}
          | [0-3]?[0-9](?:\ ?(?:st|nd|rd|th)|er|[.º])?[ -]?(?:of\ |de\ )?{month}\.?,?[ -]?(?:de\ )?(?:19|20)[0-9]{2}
          | {month}\.?\ [0-3]?[0-9](?:\ ?(?:st|nd|rd|th))?,?\ (?:19|20)[0-9]{2}
          | (?:19|20)[0-9]{6} | [0-3][0-9][0-3][0-9](?:19|20)[0-9]{2})(?![0-9])
      # Further from the label, a recent date is more likely that of a flight or an order.
      - {pattern: *date, words: 5, unless: '20[2-9][0-9]'}

  - id: address_by_word
    class: address
    labels:
      en: >-
        address, addresses, adress, addr, address line, street, ship to, shipped to, shipping to, deliver to,
        delivered to, bill to, live at, lives at, living at, reside at, resides at, moved to
      de: '*adresse, *anschrift, straße, strasse, wohnhaft, wohne'
      fr: domicile, habite
      es: dirección, domicilio, vivo en
      pt: endereço, morada, moro em, moro na
      it: indirizzo, residenza, abito in
      nl: '*adres, woon op'
      pl: adres zamieszkania, ulica, mieszkam
      ru: адрес*, проживаю, проживает
      tr: adres*
      ar: العنوان, عنوان*
      hi: पता
      zh: 地址, 住址
      ja: 住所, お届け先
      ko: 주소, 배송지
    except_after: ip, ipv4, ipv6, mac, email, mail, web, memory, wallet, 邮箱, 邮件, 이메일
    parts: >-
      address, address 1, address 2, address line 1, address line 2, line 1, line 2, lines, street, street 1, street 2,
      street address, street name, house number, number, apartment, unit, city, town, zip, zip code, postcode,
      postal code, straße, strasse, hausnummer, plz, ort, rue, ville, code postal, calle, ciudad, código postal, rua,
      cidade, cep, via, città, cap, straat, huisnummer, plaats, ulica, miasto, kod pocztowy, улица, дом, город, индекс,
      sokak, mahalle, şehir, posta kodu, الشارع, المدينة, गली, शहर, 街道, 城市, 邮编, 番地, 市区町村, 郵便番号, 도로명, 우편번호
    shapes:
      # A field's whole value, if it has a word and a number of its own.
      - pattern: '(?<=\x01)(?=.{0,160}?{letter}{2})(?=.{0,160}?(?<![\w.:\[])[0-9]{1,6}[a-z]?(?:[ ,/-]|\Z))(?=\S{1,40}\s)[^{}<>=@\[\]\\]{6,200}\Z'
      # In a text, the finding is the street with the house number. A word such as "Road" tells it from other numbers.
      - words: 10
        pattern: >-
          [0-9]{1,5}(?:[a-z]|st|nd|rd|th|[/-][0-9]{1,4})?,?\ (?:(?!(?:to|for|of|on|in|at|and|or|the|a|per|by)\ )[\w.'’-]{1,20}\ ){1,4}
          (?:street|st|road|rd|avenue|ave|drive|dr|lane|ln|boulevard|blvd|court|ct|place|pl|square|terrace|crescent|parkway
          |pkwy|highway|hwy|circle|plaza|nagar|marg|colony|(?-i:Way|Close|Row|Gardens|Trail|Loop))\b
          | [0-9]{1,5}(?:\ bis)?,?\ (?:rue|avenue|boulevard|bd|chemin|allée|impasse|quai|place|شارع)
          (?:\ (?:de|du|des|la|le)\b){0,2}\ [\w'’-]{2,25}(?:\ (?-i:[A-ZÉ])[\w-]{1,25}){0,2}
          | (?:calle|c/|avenida|avda\.|av\.|paseo|plaza|carrera|rua|travessa|praça|(?-i:Via)|viale|piazza|corso|ulica|ul\.|al\.
          |улица|ул\.|проспект|пр-т|пер\.|شارع)\ ?(?:{letter}[\w.'’-]{0,24},?\ ){1,4}(?:n[º°o.]{1,2}\ ?|д\.\ ?)?[0-9]{1,5}[a-z]?\b
          | (?:(?-i:[A-ZÄÖÜ])[\w-]{2,25}\ |[\w-]{2,25})(?:straße|strasse|str\.|weg|platz|allee|gasse|damm|straat|laan|plein|gracht
          |kade|caddesi|cad\.|sokak|sokağı|sok\.|bulvarı)\ (?:no[:.]?\ ?)?[0-9]{1,4}[a-z]?\b
          | [\u3040-\u9fff]{1,20}[路街道巷区町市村][\u3040-\u9fff]{0,8}[0-9]{1,5}(?:[号號]|(?:(?:丁目|番地?|-)[0-9]{1,4}){1,3}号?|番地)
          | (?:[가-힣]{1,8}\ ){0,3}[가-힣0-9]{1,10}[로길]\ ?[0-9]{1,4}(?:-[0-9]{1,3})?
      # Directly after the label, a number and a name are enough if a town follows: "12 Broadway, ...".
      - pattern: >-
          [0-9]{1,5},?(?:\ (?-i:[A-Z][a-z]{2,20}|[\u0600-\u0963]{2,20})){1,4}(?=[,،])
          | (?:(?-i:[A-ZÀ-ÞА-Я][a-zß-ÿа-я]{1,20})\ ){1,3}[0-9]{1,4}[a-z]?(?=,\ [0-9]{4})

  - id: passport_by_word
    class: passport
    labels:
      en: passport, passport id
      de: reisepass, passnummer, pass nr
      fr: passeport
      es: pasaporte
      pt: passaporte
      it: passaporto
      nl: paspoort
      pl: paszport*
      ru: паспорт*, загранпаспорт*
      tr: pasaport*
      ar: جواز السفر, جواز سفر*, رقم الجواز
      hi: पासपोर्ट
      zh: 护照, 護照
      ja: パスポート, 旅券
      ko: 여권
    shapes:
      - pattern: '(?:[0-9]{2}\ ?[0-9]{2}\ [0-9]{6}|(?-i:[A-Z]{1,2})\ [0-9]{6,8}|(?=(?:[a-z]{0,4}[0-9]){3})[a-z0-9]{6,12}){end}'
      - {pattern: '[a-z]{1,2}[0-9]{7,8}{end}', words: 3}

  - id: ssn_by_word
    class: ssn
    labels:
      en: '*ssn*, social security, social sec, soc sec, tax id, taxpayer id, itin, ss#, ss #'
      es: seguro social
    shapes:
      - {pattern: '[0-9]{3}[ ._-]{0,3}[0-9]{2}[ ._-]{0,3}[0-9]{4}', words: 6, validator: ssn_by_word}

  - id: national_id_by_word
    class: national_id
    labels:
      en: >-
        national id, national identity, national identification, national insurance, nino, identity card, id card,
        identity number, personal id, government id, social insurance, tax number, tax file number, driver license,
        drivers license, driver's license, driver's licence, driving licence, nric, aadhaar, aadhar, pan card
      de: personalausweis, ausweisnummer, steuer id, steueridentifikationsnummer, sozialversicherungsnummer, ahv, führerschein
      fr: sécurité sociale, carte d'identité, carte d’identité, numéro fiscal, permis de conduire
      es: dni, nie, nif, curp, cédula, documento de identidad, seguridad social
      pt: cpf, cartão de cidadão, carteira de identidade, bilhete de identidade
      it: codice fiscale, carta d'identità, carta d’identità
      nl: bsn, burgerservicenummer, rijksregisternummer
      pl: pesel, dowód osobisty, dowodu osobistego
      ru: снилс, инн
      tr: kimlik, tckn
      ar: رقم الهوية, الهوية الوطنية, الرقم القومي, الرقم الوطني
      hi: आधार, पैन
      zh: 身份证, 身份證, 身分證
      ja: マイナンバー, 個人番号
      ko: 주민등록번호, 주민번호
    shapes:
      - pattern: >-
          (?:[a-z]{6}[0-9]{2}[a-z][0-9]{2}[a-z][0-9]{3}[a-z] | [a-z]{5}[0-9]{4}[a-z] | [a-z]{4,5}[0-9]{6}[a-z0-9]{5,8}
          | (?-i:[A-Z][0-9]{2}[A-Z0-9]{6})
          | (?:(?-i:[A-Z]{1,3})[ -]|[a-z]{1,3})?[0-9](?:[ .-]?[0-9]){5,17}(?:-?[a-z]|\ (?-i:[A-D]))?){end}
        unless: &iso_date '\A(?:19|20)[0-9]{2}-[0-9]{2}-[0-9]{2}\b'

  - id: bank_account_by_word
    class: bank_account
    labels:
      en: >-
        bank account, account number, account no, account num, account #, acct no, acct number, acct #, a/c no,
        checking account, savings account, routing number, sort code, bban
      de: kontonummer, konto nr, bankkonto, bankverbindung, bankleitzahl
      fr: numéro de compte, compte bancaire
      es: número de cuenta, cuenta bancaria, clabe
      pt: número da conta, conta bancária, conta corrente
      it: numero di conto, conto corrente, conto bancario
      nl: '*rekeningnummer, bankrekening'
      pl: numer konta, nr konta, numer rachunku, rachunek bankowy
      ru: номер счёта, номер счета, расчётный счёт, расчетный счет, банковский счёт, банковский счет
      tr: hesap numara*, hesap no, banka hesabı*
      ar: رقم الحساب, رقم حساب*, الحساب البنكي
      hi: खाता संख्या, खाता नंबर, बैंक खाता
      zh: 银行账号, 银行账户, 銀行帳號, 銀行帳戶
      ja: 口座番号, 銀行口座
      ko: 계좌
    except_after: aws
    shapes:
      - {pattern: '[0-9](?:[ -]?[0-9]){5,25}{end}', unless: *iso_date}

  # After their labels, an IBAN and a card number count even with a wrong check digit: they are probably mistyped.
  - id: iban_by_word
    class: iban
    labels: {en: 'iban, bank account'}
    shapes:
      - pattern: '(?-i:[A-Z]{2}[0-9]{2}(?:[A-Z0-9]{11,30}|(?:\ [A-Z0-9]{4}){2,7}(?:\ [0-9]{1,3})?)){end}'

  - id: card_by_word
    class: card
    labels:
      en: 'credit card, debit card, card number, card no, card num, card #, cc number, cc num'
      de: kreditkarte, kreditkartennummer, kartennummer
      fr: carte bancaire, carte de crédit, numéro de carte
      es: tarjeta de crédito, número de tarjeta
      pt: cartão de crédito, número do cartão
      it: carta di credito, numero di carta, numero della carta
      nl: kaartnummer
      pl: numer karty, karta kredytowa
      ru: номер карты, кредитная карта
      tr: kart numara*, kredi kartı*
      ar: رقم البطاقة, بطاقة الائتمان
      hi: कार्ड नंबर, कार्ड संख्या, क्रेडिट कार्ड
      zh: 卡号, 卡號, 信用卡
      ja: カード番号, クレジットカード
      ko: 카드 번호, 신용 카드
    shapes:
      - pattern: '(?:[0-9]{4}(?:[ -][0-9]{4}){3}|[0-9](?:[ -]?[0-9]){12,18}){end}'

  - id: cvv_by_word
    class: cvv
    labels:
      en: cvv, cvv2, cvc, cvc2, security code, card verification code, card verification value
      de: prüfnummer, kartenprüfnummer, sicherheitscode
      fr: cryptogramme, cryptogramme visuel, code de sécurité
      es: código de seguridad
      pt: código de segurança
      it: codice di sicurezza
      nl: beveiligingscode
      pl: kod bezpieczeństwa, kod zabezpieczający
      ru: код безопасности
      tr: güvenlik kodu*
      ar: رمز الأمان
      hi: सीवीवी, सुरक्षा कोड
      zh: 安全码, 安全碼
      ja: セキュリティコード
      ko: 보안 코드
    shapes:
      - pattern: '[0-9]{3,4}{end}'

  - id: phone_by_word
    class: phone
    labels:
      en: '*phone, *phones, mobile, cell, cellular, tel, fax, whatsapp, gsm, msisdn'
      de: '*telefon*, mobil*, handy, rufnummer'
      fr: '*téléphone, tél, portable'
      es: teléfono, móvil, cel, celular*, tlf
      pt: telemóvel
      it: cellulare
      nl: telefoon, mobiel
      pl: komórka
      ru: '*телефон*, тел, моб, мобильный'
      tr: cep numara*
      ar: '*هاتف*, *جوال*'
      hi: फ़ोन, फोन, मोबाइल
      zh: 电话, 電話, 手机, 手機
      ja: 携帯
      ko: 전화, 휴대폰
      other: telp, puhelin, τηλέφωνο, κινητό, טלפון, נייד, โทร, โทรศัพท์, thoại
    except_after: smart, head, ear, micro
    shapes: &phone_shapes
      - pattern: '\+?\(?[0-9]{1,5}\)?(?:[ ./-]?\(?[0-9]{1,11}+\)?){1,5}|[0-9]{5}'
        validator: phone_by_word
      # Further from the label, only the 0 before the area code tells a phone number from an order number.
      - {pattern: '0[1-9][0-9]{8,9}', words: 3, validator: phone_by_word}

  - id: phone_by_verb
    class: phone
    in_columns: false
    labels:
      en: call, dial, ring, sms, text me, text us, reach, reached, contact
      de: erreichbar, erreichen
      fr: appelez, joindre
      es: llame, llámame
      pt: ligue
      it: chiama*
      nl: bereikbaar
      pl: zadzwoń
      ru: звоните, позвоните
    shapes: *phone_shapes

  # These labels also tell `naming` which field names hold a password.
  - id: password_by_word
    class: credential
    labels:
      en: password, passwd, passphrase, passcode, pwd
      de: passwort, kennwort
      fr: mot de passe, mdp
      es: contraseña, contrasena
      pt: senha, palavra passe
      it: parola d'ordine
      nl: wachtwoord
      pl: hasło, haslo
      ru: пароль
      tr: şifre, sifre, şifrem, şifreniz
      ar: كلمة المرور, كلمة السر
      hi: पासवर्ड
      zh: 密码, 密碼
      ja: パスワード
      ko: 비밀번호
      other: lösenord, losenord, adgangskode
    except_after: time
    shapes:
      - pattern: '(?=[!-~]{0,40}?[0-9])[a-z0-9][!#-&*+\--:=?-Z^_a-z~]{5,62}[a-z0-9!#$%*](?=[\s"''`,;<。]|\.(?!\w)|\Z|[^\x00-\x7f])'
        stated: true
        validator: literal_password_in_text
      # As people say it at the end of a sentence: "my password is sunny 42".
      - {pattern: '(?<=[^:=]\ )(?:[a-z]{2,20}\ [0-9]{2,6}|[0-9]{4,12})(?=\.?\Z|\.\s)', stated: true, validator: literal_password}

  - id: pin_by_word
    class: credential
    in_columns: false
    labels:
      en: pin
      de: geheimzahl
      fr: code secret, code confidentiel
      es: clave secreta
      nl: pincode
      ru: пин, пин код
      tr: pin kodu*
      ar: الرقم السري
      ja: 暗証番号
    shapes: &code_shapes
      - {pattern: '[0-9]{4,8}{end}', validator: literal_password}

  # An agent receives these codes, as it does call tokens, because they are sent to confirm its next call.
  - id: one_time_code_by_word
    class: credential
    in_columns: false
    labels:
      en: otp, one time password, one time code, one time passcode
      de: einmalpasswort, einmalcode
      fr: code à usage unique
      es: código de un solo uso
      ru: одноразовый код
      hi: ओटीपी
      zh: 验证码, 驗證碼
      ja: ワンタイムパスワード
      ko: 인증번호
    shapes: *code_shapes

  - id: token_by_word
    class: credential
    in_columns: false
    labels:
      en: >-
        token, api key, access key, secret key, private key, unseal key, recovery key, master key, license key,
        licence key, client secret
      de: zugangsschlüssel, api schlüssel, zugriffstoken
      fr: jeton, jeton d'accès, clé api, clé d'api, clé secrète
      es: clave api, clave de api, token de acceso
      pt: chave api, chave de api, token de acesso
      it: chiave api, token di accesso
      nl: api sleutel, toegangstoken
      pl: klucz api, token dostępu
      ru: токен, токен доступа, ключ api, api ключ
      tr: api anahtarı*, erişim belirteci
      ar: رمز الوصول, مفتاح api
      hi: टोकन
      zh: 令牌, 密钥, 密鑰
      ja: トークン, apiキー
      ko: 토큰, api 키
    except_after: &public_tokens >-
      page, next, prev, previous, cursor, pagination, continuation, continue, resume, sync, start, end, stop, first,
      last, public, idempotency, fencing, client, request
    shapes:
      - {pattern: '(?a:(?=[\w+/.~-]{0,60}?[0-9])[\w+/][\w+/.~-]{18,}[\w+/]={0,2})', validator: literal_random_key}

  # Under the bare name `token`, a UUID is more often an identifier than a secret.
  - id: uuid_token_by_word
    class: credential
    in_columns: false
    labels: {en: token}
    ends_longer_name: true
    except_after: *public_tokens
    shapes:
      - {pattern: '[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}\b', stated: true, validator: literal_mixed}

# Words that may stand between any label and its value. They do not count towards a shape's `words`.
links:
  en: >-
    number, numbers, num, no, nr, is, are, was, be, as, to, at, on, me, us, you, him, her, them, back, value, raw, e164,
    phone
  de: nummer, ist, lautet, am, unter
  fr: numéro, n°, est, le, au
  es: número, nº, es, el, al
  pt: é
  it: numero, è, il
  nl: op
  pl: numer, jest, pod
  ru: номер, серия, это
  tr: numarası, numaram, numaranız
  ar: رقم, هو, هي
  hi: नंबर, संख्या, है
  zh: 号码, 號碼, 号, 號, 是, 为, 為
  ja: 番号, は
  ko: 번호, 는, 은

# The months from January to December, as they are written in a date. Their first three or four letters count too.
months:
  en: january, february, march, april, may, june, july, august, september, october, november, december
  de: januar, februar, märz, april, mai, juni, juli, august, september, oktober, november, dezember
  fr: janvier, février, mars, avril, mai, juin, juillet, août, septembre, octobre, novembre, décembre
  es: enero, febrero, marzo, abril, mayo, junio, julio, agosto, septiembre, octubre, noviembre, diciembre
  pt: janeiro, fevereiro, março, abril, maio, junho, julho, agosto, setembro, outubro, novembro, dezembro
  it: gennaio, febbraio, marzo, aprile, maggio, giugno, luglio, agosto, settembre, ottobre, novembre, dicembre
  nl: januari, februari, maart, april, mei, juni, juli, augustus, september, oktober, november, december
  pl: stycznia, lutego, marca, kwietnia, maja, czerwca, lipca, sierpnia, września, października, listopada, grudnia
  ru: января, февраля, марта, апреля, мая, июня, июля, августа, сентября, октября, ноября, декабря
  tr: ocak, şubat, mart, nisan, mayıs, haziran, temmuz, ağustos, eylül, ekim, kasım, aralık
  ar: يناير, فبراير, مارس, أبريل, مايو, يونيو, يوليو, أغسطس, سبتمبر, أكتوبر, نوفمبر, ديسمبر
  hi: जनवरी, फरवरी, मार्च, अप्रैल, मई, जून, जुलाई, अगस्त, सितंबर, अक्टूबर, नवंबर, दिसंबर
