# Personal data with a format of its own; labels.yaml has the values that need a label.
# Patterns are RE2; \x01 is between a key and its value.
detectors:
  - {id: card, class: card, confidence: high, validator: card,
     pattern: '(?:\b|[A-Za-z_])([2-6][0-9]{12,18}|[2-6][0-9]{3}(?:[ .+-][0-9]{4}){3}(?:[ .+-]?[0-9]{1,3})?|3[0-9]{3}[ .+-][0-9]{6}[ .+-][0-9]{4,5}|3[0-9]{3}(?:[ .+-][0-9]{3,4}){3})'}
  - {id: iban, class: iban, confidence: high, validator: iban,
     pattern: '(?i)(?:\b|_|iban)((?:A[DELOTXZ]|B[AEFGHIJLRY]|C[FGHIMRVYZ]|D[EJKOZ]|E[EGS]|F[IKOR]|G[ABEFGILPQRTW]|H[NRU]|I[ELMQRST]|J[EO]|K[MWZ]|L[BCITUVY]|M[ACDEFGKLNQRTUZ]|N[CEILO]|OM|P[FKLMST]|QA|R[EOSU]|S[ACDEIKMNOTV]|T[DFGLNR]|UA|V[AG]|WF|XK|Y[ET])[0-9]{2}(?:[A-Z0-9]{11,30}|(?:[ +][A-Z0-9]{4}){2,7}(?:[ +][A-Z0-9]{1,3})?|(?:-[A-Z0-9]{4}){2,7}(?:-[A-Z0-9]{1,3})?))'}
  - {id: ssn, class: ssn, confidence: medium, validator: ssn,
     pattern: '(?:\b|_)([0-9]{3}(?:-[0-9]{2}-| [0-9]{2} |\.[0-9]{2}\.|\+[0-9]{2}\+)[0-9]{4})(?:\b|_)'}
  - id: email
    class: email
    confidence: high
    validator: email
    keywords: ['@']
    pattern: '([A-Za-z0-9._%+''\x{80}-\x{10FFFF}-]*[A-Za-z0-9_%+\x{80}-\x{10FFFF}-]@[A-Za-z0-9\x{80}-\x{10FFFF}][A-Za-z0-9\x{80}-\x{10FFFF}-]*(?:\.[A-Za-z0-9\x{80}-\x{10FFFF}-]+)*\.(?:xn--[a-z0-9-]{2,40}|[A-Za-z\x{80}-\x{10FFFF}]{2,24}))'
  - id: email_spelled
    class: email
    confidence: low
    keywords: ['(at)', '[at]', ' at ']
    pattern: '(?i)\b([a-z0-9._%+-]+ ?(?:\(at\)|\[at\]) ?[a-z0-9-]+(?: ?(?:\.|\(dot\)|\[dot\]) ?[a-z0-9-]+)+|[a-z0-9._%+-]+ at [a-z0-9-]+ dot [a-z]{2,6})\b'
  - {id: phone, class: phone, confidence: medium, validator: phone,
     pattern: '\+[0-9](?:[ ./-]?\(?[0-9]\)?){7,14}|(?:\b1[ .-]?)?\([0-9]{3}\)[ .-]?[0-9]{3}[ .-][0-9]{4}\b|\b(?:1[.-])?(?:[0-9]{3}-[0-9]{3}-[0-9]{4}|[0-9]{3}\.[0-9]{3}\.[0-9]{4})\b'}
  - {id: phone_at_home, class: phone, confidence: low, validator: phone_at_home,
     pattern: '\b0[1-9][0-9]{0,4}(?:[ /-][0-9]{2,9}){1,4}\b|\(0[1-9]?[0-9]{0,4}\) ?[0-9]{2,8}(?:[ -][0-9]{2,4}){0,3}\b|\([1-9][0-9]\) 9?[0-9]{4}-[0-9]{4}\b|\b8 \([0-9]{3,5}\) [0-9]{1,3}(?:[ -][0-9]{2,4}){1,2}\b'}
  - {id: ip4, class: ip, confidence: medium, validator: ip4,
     pattern: '\b[0-9]{1,3}\.[0-9]{1,3}\.[0-9]{1,3}\.[0-9]{1,3}(?:/[0-9]{1,2})?\b'}
  - {id: ip6, class: ip, confidence: medium, validator: ip6,
     pattern: '(?:[0-9A-Fa-f]{1,4}:){6}(?:[0-9]{1,3}\.){3}[0-9]{1,3}|(?:[0-9A-Fa-f]{1,4}:){7}[0-9A-Fa-f]{1,4}(?:%[0-9A-Za-z._-]{1,15})?(?:/[0-9]{1,3})?'}
  - id: ip6_short
    class: ip
    confidence: medium
    validator: ip6
    keywords: ['::']
    pattern: '(?:^|[^0-9A-Za-z:.]|[A-Za-z_]{5}:|[G-Zg-z][A-Za-z]{0,4}:)((?:[0-9A-Fa-f]{1,4}(?::[0-9A-Fa-f]{1,4}){0,6})?::(?:(?:[0-9A-Fa-f]{1,4}:){0,5}(?:[0-9]{1,3}\.){3}[0-9]{1,3}|[0-9A-Fa-f]{1,4}(?::[0-9A-Fa-f]{1,4}){0,6})?(?:%[0-9A-Za-z._-]{1,15})?(?:/[0-9]{1,3})?)'
