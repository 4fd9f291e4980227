# Keys and tokens of providers, by their prefixes or documented forms, then values that only have a telling name.
# Patterns are RE2; \x01 is between a key and its value.
detectors:
  - {id: aws_access_key_id, class: credential, confidence: high, keywords: [akia, asia, abia, acca, a3t],
     pattern: '(?:\b|_)((?:AKIA|ASIA|ABIA|ACCA|A3T[A-Z0-9])[A-Z0-9]{16})(?:\b|_)'}
  - {id: aws_secret_access_key, class: credential, confidence: high, keywords: [aws, secret_access_key, secretaccesskey, secret access key],
     validator: has_digit_and_letter,
     pattern: '(?i)(?:aws[^\x00]{0,40}|secret[ _-]?access[ _-]?key["'' ]{0,3})[\x01 :="''>,\]]{1,6}([a-z0-9/+]{40})(?:[^a-z0-9/+=]|\z)'}
  - {id: github_token, class: credential, confidence: high, keywords: [ghp_, gho_, ghu_, ghs_, ghr_],
     pattern: '(gh[pousr]_[A-Za-z0-9]{36,})'}
  - {id: github_fine_grained_token, class: credential, confidence: high, keywords: [github_pat_],
     pattern: '(github_pat_[A-Za-z0-9_]{22,})'}
  - {id: gitlab_token, class: credential, confidence: high,
     keywords: [glpat-, glptt-, gldt-, glrt-, glrtr-, glcbt-, glft-, glimt-, glsoat-, glagent-, gloas-, glffct-, gr1348941],
     pattern: '((?:glpat|glptt|gldt|glrtr?|glcbt|glft|glimt|glsoat|glagent|gloas|glffct)-[A-Za-z0-9_.-]{20,}|GR1348941[A-Za-z0-9_-]{20,50})'}
  - {id: slack_token, class: credential, confidence: high, keywords: [xoxb-, xoxp-, xoxa-, xoxr-, xoxs-, xoxo-, xoxe-, xoxe., xoxc-, xoxd-, xapp-],
     pattern: '(?i)((?:xox[abceoprsd]|xoxe\.xox[bp]|xapp)-[a-z0-9%-]{8,})'}
  - {id: slack_webhook, class: credential, confidence: high, keywords: [hooks.slack.com],
     pattern: '(?i)(hooks\.slack\.com/(?:services|workflows|triggers)/[a-z0-9_]{6,}/[a-z0-9_]{6,}(?:/[a-z0-9_]{6,})*)'}
  - {id: stripe_key, class: credential, confidence: high, validator: mixed, keywords: [sk_live_, rk_live_, sk_test_, rk_test_, sk_prod_, whsec_],
     pattern: '((?:[sr]k_(?:live|test|prod)_[A-Za-z0-9]{16,})|whsec_[A-Za-z0-9+/=]{24,80})'}
  - {id: google_api_key, class: credential, confidence: high, validator: no_identifier, keywords: [aiza], pattern: '(AIza[0-9A-Za-z_-]{35})'}
  - {id: google_oauth_secret, class: credential, confidence: high, keywords: [gocspx-], pattern: '(GOCSPX-[A-Za-z0-9_-]{28})'}
  - {id: google_oauth_token, class: credential, confidence: high, keywords: [ya29.], pattern: '\b(ya29\.[A-Za-z0-9_-]{20,})'}
  - {id: openai_key, class: credential, confidence: high, keywords: [sk-], validator: mixed,
     pattern: '\b(sk-(?:proj-|svcacct-|admin-|None-)?[A-Za-z0-9_-]*T3BlbkFJ[A-Za-z0-9_-]{20,}|sk-(?:proj|svcacct|admin)-[A-Za-z0-9_-]{32,}|sk-[A-Za-z0-9]{40,64})'}
  - {id: anthropic_key, class: credential, confidence: high, keywords: [sk-ant-], pattern: '(sk-ant-(?:api|admin|sid|oat)?[0-9]{0,2}-?[A-Za-z0-9_-]{20,})'}
  - {id: openrouter_key, class: credential, confidence: high, keywords: [sk-or-v1-], pattern: '(sk-or-v1-[0-9a-f]{64})'}
  - {id: hugging_face_token, class: credential, confidence: high, keywords: [hf_, api_org_], validator: mixed, pattern: '\b((?:hf|api_org)_[A-Za-z]{34,40})\b'}
  - {id: groq_key, class: credential, confidence: high, keywords: [gsk_], validator: mixed, pattern: '\b(gsk_[A-Za-z0-9]{40,60})\b'}
  - {id: replicate_token, class: credential, confidence: high, keywords: [r8_], validator: mixed, pattern: '\b(r8_[A-Za-z0-9]{37})\b'}
  - {id: perplexity_key, class: credential, confidence: high, keywords: [pplx-], pattern: '(pplx-[A-Za-z0-9]{40,60})'}
  - {id: sendgrid_key, class: credential, confidence: high, keywords: ['sg.'], pattern: '\b(SG\.[A-Za-z0-9_-]{16,32}\.[A-Za-z0-9_-]{16,64})'}
  - {id: twilio_key, class: credential, confidence: high, pattern: '\b((?:AC|SK)[a-z0-9]{32})\b'}
  - {id: mailgun_key, class: credential, confidence: high, keywords: [key-, mailgun], pattern: '(?:\b(key-[0-9a-f]{32})\b)'}
  - {id: mailchimp_key, class: credential, confidence: high, keywords: [-us], pattern: '\b([0-9a-f]{32}-us[0-9]{1,2})\b'}
  - {id: npm_token, class: credential, confidence: high, keywords: [npm_], pattern: '(npm_[A-Za-z0-9]{36})'}
  - {id: npm_authority, class: credential, confidence: high, keywords: [_authtoken, '_auth='], validator: literal_password, pattern: '(?i)_auth(?:token)?["'']?\s?[=:]\s?["'']?([^\s"''\x00\x01]{8,})'}
  - {id: pypi_token, class: credential, confidence: high, keywords: [pypi-], pattern: '(pypi-[A-Za-z0-9_-]{50,})'}
  - {id: rubygems_key, class: credential, confidence: high, keywords: [rubygems_], pattern: '(rubygems_[0-9a-f]{48})'}
  - {id: digitalocean_token, class: credential, confidence: high, keywords: [dop_v1_, doo_v1_, dor_v1_], pattern: '(do[opr]_v1_[0-9a-f]{64})'}
  - {id: azure_storage_key, class: credential, confidence: high, keywords: [accountkey, sharedaccesskey], pattern: '(?i)(?:Account|SharedAccess)Key\s?=\s?([A-Za-z0-9+/]{40,88}={0,2})'}
  - {id: azure_sas, class: credential, confidence: high, keywords: ['sig='], pattern: '(?i)[?&]sig=([A-Za-z0-9%+/]{40,90}(?:=|%3D)?)'}
  - {id: azure_client_secret, class: credential, confidence: high, keywords: ['8q~', '7q~'], pattern: '([A-Za-z0-9_~.-]{3}[78]Q~[A-Za-z0-9_~.-]{31,34})'}
  - {id: telegram_bot_token, class: credential, confidence: high, keywords: [':aa'], pattern: '\b([0-9]{8,10}:AA[A-Za-z0-9_-]{32,33})\b'}
  - {id: telegram_bot_token_by_word, class: credential, confidence: medium, keywords: [telegram, bot], pattern: '(?i)(?:telegram|bot)[^\x00]{0,24}?\b([0-9]{8,10}:[a-z0-9_-]{35})\b'}
  - {id: discord_token, class: credential, confidence: high, validator: discord, pattern: '(?:\b|_)([MNO][A-Za-z0-9_-]{23,27}\.[A-Za-z0-9_-]{6}\.[A-Za-z0-9_-]{27,40})'}
  - {id: discord_webhook, class: credential, confidence: high, keywords: [api/webhooks/], pattern: '(?i)(discord(?:app)?\.com/api/webhooks/[0-9]{15,21}/[a-z0-9_-]{40,90})'}
  - {id: shopify_token, class: credential, confidence: high, keywords: [shpat_, shpca_, shppa_, shpss_], pattern: '(?i)(shp(?:at|ca|pa|ss)_[0-9a-f]{32})'}
  - {id: square_token, class: credential, confidence: high, validator: no_identifier, keywords: [sq0atp-, sq0csp-, sq0idp-, eaaa], pattern: '(sq0(?:atp|csp|idp)-[0-9A-Za-z_-]{22,60}|\bEAAA[A-Za-z0-9_-]{60})'}
  - {id: facebook_token, class: credential, confidence: high, validator: no_identifier, keywords: [eaac, eaab, eaag, eaam], pattern: '\b(EAA[CBGM][A-Za-z0-9]{60,})\b'}
  - {id: databricks_token, class: credential, confidence: high, keywords: [dapi], pattern: '\b(dapi[0-9a-f]{32}(?:-[0-9])?)\b'}
  - {id: vault_token, class: credential, confidence: high, keywords: ['hvs.', 'hvb.', 'hvr.'], pattern: '\b(hv[sbr]\.[A-Za-z0-9_-]{20,})'}
  - {id: vault_token_old, class: credential, confidence: high, validator: no_identifier, pattern: '\b(s\.[A-Za-z0-9]{24})\b'}
  - {id: docker_hub_token, class: credential, confidence: high, keywords: [dckr_pat_, dckr_oat_], pattern: '(dckr_[po]at_[A-Za-z0-9_-]{27,60})'}
  - {id: docker_registry_auth, class: credential, confidence: high, keywords: [auth], validator: basic, pattern: '(?i)\bauth["'']?[\x01:\s"'']{1,5}([A-Za-z0-9+/]{12,}={0,2})'}
  - {id: heroku_key, class: credential, confidence: high, keywords: [heroku, hrku-], pattern: '(?i)(?:heroku[^\x00]{0,30}?\b|HRKU-)([0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12})'}
  - {id: heroku_token, class: credential, confidence: high, keywords: [hrku-aa], pattern: '(HRKU-AA[A-Za-z0-9_-]{58})'}
  - {id: new_relic_key, class: credential, confidence: high, keywords: [nrak-, nrjs-, nraa-, nrii-, nrsp-, nral], pattern: '\b(NR(?:AK|JS|AA|II|SP)-[A-Za-z0-9-]{19,48}|[0-9a-f]{36}NRAL)\b'}
  - {id: grafana_token, class: credential, confidence: high, keywords: [glc_, glsa_], pattern: '((?:glc_[A-Za-z0-9+/]{32,}={0,2})|glsa_[A-Za-z0-9]{32}_[0-9A-Fa-f]{8})'}
  - {id: linear_key, class: credential, confidence: high, keywords: [lin_api_, lin_oauth_], pattern: '(lin_(?:api|oauth)_[A-Za-z0-9]{32,64})'}
  - {id: notion_token, class: credential, confidence: high, keywords: [ntn_, secret_], validator: mixed, pattern: '\b(ntn_[A-Za-z0-9]{40,50}|secret_[A-Za-z0-9]{43})\b'}
  - {id: postman_key, class: credential, confidence: high, keywords: [pmak-], pattern: '(PMAK-[0-9a-f]{24}-[0-9a-f]{34})'}
  - {id: doppler_token, class: credential, confidence: high, keywords: ['dp.pt.', 'dp.st.', 'dp.ct.', 'dp.sa.'], pattern: '(dp\.(?:pt|st|ct|sa)\.(?:[a-z0-9_-]{2,35}\.)?[A-Za-z0-9]{40,44})'}
  - {id: terraform_token, class: credential, confidence: high, keywords: ['.atlasv1.'], pattern: '([A-Za-z0-9]{14}\.atlasv1\.[A-Za-z0-9_-]{60,70})'}
  - {id: atlassian_token, class: credential, confidence: high, keywords: [atatt3, atctt3], pattern: '(AT[AC]TT3[A-Za-z0-9_=-]{60,})'}
  - {id: airtable_token, class: credential, confidence: high, pattern: '\b(pat[A-Za-z0-9]{14}\.[0-9a-f]{64})\b'}
  - {id: planetscale_token, class: credential, confidence: high, keywords: [pscale_], pattern: '(pscale_(?:tkn|pw|oauth)_[A-Za-z0-9_.=-]{32,64})'}
  - {id: supabase_token, class: credential, confidence: high, keywords: [sbp_, sb_secret_], pattern: '(sbp_[0-9a-f]{40}|sb_secret_[A-Za-z0-9_-]{20,60})'}
  - {id: sentry_token, class: credential, confidence: high, keywords: [sntrys_, sntryu_], pattern: '(sntry[su]_[A-Za-z0-9+/=_-]{40,})'}
  - {id: pulumi_token, class: credential, confidence: high, keywords: [pul-], pattern: '\b(pul-[0-9a-f]{40})\b'}
  - {id: fly_token, class: credential, confidence: high, keywords: [fo1_, 'flyv1 '], pattern: '(fo1_[A-Za-z0-9_-]{43}|FlyV1 fm[12]r?_[A-Za-z0-9+/=_-]{40,})'}
  - {id: cloudflare_ca_key, class: credential, confidence: high, keywords: [v1.0-], pattern: '(v1\.0-[0-9a-f]{24}-[0-9a-f]{146})'}
  - {id: dynatrace_token, class: credential, confidence: high, keywords: [dt0c01, dt0s], pattern: '(dt0[a-z][0-9]{2}\.[A-Z0-9]{24}\.[A-Z0-9]{64})'}
  - {id: adafruit_key, class: credential, confidence: high, keywords: [aio_], validator: mixed, pattern: '\b(aio_[A-Za-z0-9]{28})\b'}
  - {id: artifactory_token, class: credential, confidence: high, validator: no_identifier,
     pattern: '(?:^|[\s\x00\x01=:"''])((?:AKC[A-Za-z0-9]{10,})|(?:AP[0-9A-F][A-Za-z0-9]{8,80}))(?:[\s\x00\x01"'']|\z)'}
  - {id: age_secret_key, class: credential, confidence: high, keywords: [age-secret-key-1], pattern: '(?i)(AGE-SECRET-KEY-1[A-Z0-9]{58})'}
  - {id: private_key, class: credential, confidence: high, validator: key_material, keywords: ['private key'],
     pattern: '(-----BEGIN [A-Z0-9 ]{0,30}PRIVATE KEY(?: BLOCK)?-----[^\x00\x01]*?(?:-----END [A-Z0-9 ]{0,30}PRIVATE KEY(?: BLOCK)?-----|[\x00\x01]|\z))'}
  - {id: private_key_begin, class: credential, confidence: high, validator: key_material, keywords: ['private key', putty-user-key-file-2],
     pattern: '(?i)(BEGIN (?:[A-Z0-9]{1,12} ){0,3}PRIVATE KEY|PuTTY-User-Key-File-2)'}
  - {id: jwt, class: credential, confidence: high, keywords: [eyj, ewog], validator: jwt,
     pattern: '(?:\b|_)((?:eyJ|ewog)[A-Za-z0-9_-]{6,}={0,2}\.[A-Za-z0-9_-]{8,}={0,2}(?:\.[A-Za-z0-9_-]*)?)'}
  - {id: url_with_password, class: credential, confidence: high, keywords: ['://'], validator: no_placeholder,
     pattern: '\b[A-Za-z][A-Za-z0-9+.-]{1,30}://((?:[\w.+-]+@)?[^\s/:@"''<>?#\x00\x01]*:[^\s/"''<>?#\x00\x01]+)@[^\s/@:]'}
  - {id: database_url, class: credential, confidence: high, validator: no_placeholder,
     keywords: ['postgres', 'mysql', 'mariadb', 'mongodb', 'redis', 'amqp', 'mssql', 'sqlserver', 'jdbc:', 'clickhouse', 'kafka', 'nats', 'oracle'],
     pattern: '(?i)\b(?:postgres(?:ql)?|mysql|mariadb|mongodb|rediss?|amqps?|mssql|sqlserver|clickhouse|kafka|nats|oracle)(?:\+[a-z0-9]+)?://([^\s/:@"''<>\x00\x01]*:[^\s"''<>\x00\x01]+)@[a-z0-9\[]'}
  - {id: connection_string_password, class: credential, confidence: high, keywords: ['pwd=', 'password=', 'passwd=', 'pwd =', 'password =', 'passwd ='], validator: literal_password,
     pattern: '(?i)(?:pwd|password|passwd) ?= ?([^\s;&"''\x00\x01]{3,})'}
  - {id: authorization_header, class: credential, confidence: medium, keywords: [bearer, authorization], validator: literal_secret,
     pattern: '(?i)(?:\bbearer[ \x01:]{1,3}|authorization["'']?[\x01:\s"'']{1,5}(?:token|apikey|api-key|digest)?\s?)([A-Za-z0-9._~+/-]{12,}=*)'}
  - {id: basic_authorization, class: credential, confidence: high, keywords: ['basic '], validator: basic,
     pattern: '(?i)\bbasic ([A-Za-z0-9+/]{8,}={0,2})'}
  - id: password_by_key
    class: credential
    confidence: medium
    validator: literal_password
    keywords: [password, passwd, passphrase, pwd, passcode, pass, client_secret, clientsecret, client-secret]
    pattern: '(?i)(?:password|passwd|passphrase|passcode|pwd|(?:^|[^a-z])pass|client[ _-]?secret)["'']?(?:[ _-]?(?:[0-9]{1,2}|value))?["'']?(?:\x01|\s?[:=]\s?["''`]|\s?:=\s?["''`]|\\?["'']\s?:\s?\\?["'']|>)([^\s\x00\x01"''`<>]{4,})(?:["''`\x00\\<>]|\z)'
  - id: password_in_text
    class: credential
    confidence: low
    validator: literal_password_in_text
    keywords: [password, passwd, passphrase, pwd, passcode, 'pass:', 'pass=']
    pattern: '(?i)(?:password|passwd|passphrase|passcode|pwd|\bpass)(?: ?[:=]{1,2}>?[ \t]?| is[: ] ?| ?-> ?)["''`]?([^\s\x00\x01"''`;,<>]{6,})'
  - id: secret_by_key
    class: credential
    confidence: medium
    validator: literal_secret_by_key
    keywords: [secret, api_key, apikey, api-key, api key, api_token, access_key, accesskey, access-key, private_key, privatekey, auth_key, authkey, signing_key, encryption_key, master_key, service_key, account_key, app_key, deploy_key, license_key, credential]
    pattern: '(?i)(?:secret|(?:private|signing|encryption)[ _-]?key|(?:api|access|auth|master|service|account|app|deploy|license)[ _-]?key(?:[ _-]?id)?|api[ _-]?token|credentials?|secret[ _-]?id)(?:[ _-]?(?:key|token|value|base|string|[0-9]{1,2}|live|prod|test|v[0-9])){0,2}["''\])]{0,2}(?:\x01|\s{0,3}(?:[:=]{1,3}|=>|->|:=)\s{0,3}|\s?[,(]\s?|\s?is[: ] ?)["''`]?([^\s\x00\x01"''`;,<>()\[\]{}]{8,})'
  - id: ibm_key
    class: credential
    confidence: medium
    validator: literal_mixed
    keywords: [softlayer, sl_key, sl-key, ibm, iam_, iam-, cloudant, clou_]
    pattern: '(?i)(?:softlayer|\bsl|ibm|iam|cloudant|\bclou)[a-z_-]{0,24}[_-]?(?:key|password|pass|pwd|pw|token)["'']?\s{0,3}(?:\x01|[:=]{1,2}|=>|\s)\s{0,3}["'']?([a-z0-9_-]{24,})'
  - id: command_line_secret
    class: credential
    confidence: medium
    validator: literal_secret
    keywords: [-key, -token, -secret, -password]
    pattern: '(?i)--[a-z0-9-]{0,30}(?:api-?key|access-?key|secret-?key|token|secret|password)[ =]["'']?([^\s\x00\x01"''`]{8,})'
  - id: access_token_by_key
    class: credential
    confidence: medium
    validator: literal_secret_by_key
    keywords: [token]
    pattern: '(?i)(?:(?:access|auth|refresh|bearer|bot|api|oauth|service|deploy|vault)[ _-]?token["''\])]{0,2}(?:\x01|\s{0,3}(?:[:=]{1,3}|=>|:=)\s{0,3})|[?&]token=)["''`]?([^\s\x00\x01"''`;,<>()\[\]{}&#]{16,})'
  - id: token_by_key
    class: credential
    confidence: medium
    validator: literal_secret
    keywords: [token, auth, session_key, sessionkey, bearer, cookie, webhook_key, otp]
    pattern: '(?i)(?:(?:access|auth|refresh|bearer|bot|user|session|id|personal|deploy|service|security|csrf|x|vault|ci|app|push|device|registry|github|gitlab|slack|api|webhook|login|reset|oauth|jwt|sas)[ _-]?token|(?:^|[\x00\x01\s"''{,(])token|[\x00\x01_-]auth|session[ _-]?key|session[ _-]?cookie|set-cookie)["''\])]{0,2}(?:\x01|\s{0,3}(?:[:=]{1,3}|=>|:=)\s{0,3})["''`]?([^\s\x00\x01"''`;,<>()\[\]{}]{16,})'
  - id: assigned_secret
    class: credential
    confidence: medium
    validator: assigned
    keywords: [password, passwd, passphrase, pwd, pass, secret, token, creds, credential, auth, apikey, api_key, api-key, api.key, access_key, access-key, accesskey, private_key, private-key, privatekey]
    pattern: '(?i)(?:pass|pwd|secret|creds?|credential|token|auth|(?:api|access|private)[_.-]?key)[\w.-]{0,40}(?:>\s{0,20}|(?:\[[0-9]{0,5}\])?["''\])\\]{0,3}(?: string)?(?:\s{0,3}(?:[:.?!|+]{0,3}={1,3}>?|:|\x01)\s{0,20}@?["''`]?|(?:\s|\s?[,(]\s?)@?["''`]))([^\s"''`\x00\x01]{8})'
  - id: compared_secret
    class: credential
    confidence: medium
    validator: compared
    keywords: ['" =', "' =", '" !', "' !", '"=', "'=", '"!', "'!"]
    pattern: '(?i)["''`]([^\s"''`\x00\x01]{8,})["''`]\s?[!=]={1,2}\s?[\w.$-]{0,40}(?:pass|pwd|secret|creds?|credential|token|auth|(?:api|access|private)[_.-]?key)'
  # With a type, a prefix, brackets or a line break before the quotes, and as the default of a variable.
  - id: declared_password
    class: credential
    confidence: medium
    validator: literal_password
    keywords: [password, passwd, passphrase, secret, api_key, apikey]
    pattern: '(?:(?i:password|passwd|passphrase|secret|api_?key)(?:: ?[\w&\[\]| ]{2,24})? :?=(?: ?\(?\r?\n(?:[\w./-]*[ :]*[0-9]+[\t:→]|\+)?[ \t]+| )[bur]?|(?:(?i:env)[\w.]*\(["''][A-Z_]*(?:PASSWORD|SECRET|API_KEY)["''], ?|env\.[A-Z_]*(?:PASSWORD|SECRET|API_KEY) (?:\|\||\?\?) ))["'']([^\s"''\x00\x01]{6,})["'']'
  - id: random_by_key
    class: credential
    confidence: low
    validator: assigned
    keywords: [key, pepper, salt, seed, session, sid, pat, jwt, bearer, hmac, psk]
    pattern: '(?i)(?:keys?|pepper|salt|seed|session(?:id)?|sid|pat|jwt|bearer|hmac|psk)["''\]]{0,2}(?:[\x01>]|[ \t]*(?::?=>?|:)[ \t]*["''`]?)([\w+/-]{16})'
  # Who knows such an address may use it. Its host or path says so, or the name before it.
  - id: secret_in_path
    class: credential
    confidence: medium
    validator: in_address
    keywords: ['://']
    pattern: '(?i)(?:(?:hook|secret|token|reset|invite|magic|login|ping|heartbeat|rpc)s?[ _-]?(?:ur[li]|link|endpoint)?["'']?[\x01:= ]+["'']?https?://[\w.:-]+|(?:https?|wss?)://(?:[\w.-]*(?:hooks?|hc-ping|infura|alchemy|quiknode)\.[\w.:-]+|[\w.:/-]+[/_-](?:(?:web)?hook\w*|tokens?|secrets?|(?:api)?keys?|reset|password|invites?|invitations?|magic(?:-link)?|verify|confirm|activate|login|auth|triggers?|push|ping|ingest|private)))(/[\w/=~@.:-]{16,})'
  - id: secret_in_query
    class: credential
    confidence: medium
    validator: in_query
    keywords: ['key=', 'sig=', 'signature=', 'code=', 'auth=', 'ticket=', 'session=', 'sessionid=', 'sid=', 'jwt=', 'appid=']
    pattern: '(?i)[?&#;](?:key|sig|(?:x-amz-|x-goog-)?signature|code|auth|ticket|j?session(?:id)?|sid|jwt|appid)=([\w%+/.~-]{16,}=*)'
  # Files that have no sign between name and value: .netrc, a Dockerfile, redis.conf, .pgpass.
  - {id: netrc_password, class: credential, confidence: medium, validator: password, keywords: [login],
    pattern: '(?:machine +\S+|default)(?:[ \t]+|\r?\n[ \t]*(?:[\w./:-]*[0-9]+[\t:→]|\+)?[ \t]*)login +\S+(?:[ \t]+|\r?\n[ \t]*(?:[\w./:-]*[0-9]+[\t:→]|\+)?[ \t]*)password[ \t]+([^\s\x00\x01"]{4,})'}
  - {id: password_after_space, class: credential, confidence: medium, validator: password_in_text, keywords: ['env ', requirepass, masterauth],
    pattern: '(?:\bENV [A-Z0-9_]*(?:PASSWORD|PASS|SECRET|TOKEN|API_KEY)|\brequirepass|\bmasterauth) +"?([^\s\x00\x01"]{7,})'}
  - {id: password_of_login, class: credential, confidence: medium, validator: password_in_text,
     keywords: ['auth=(', 'auth = (', 'basicauth(', '.login(', 'getconnection('],
     pattern: '(?i)(?:auth ?= ?|basicauth|\.login|getconnection)\((?:[^(),\x00\n]{1,200}, *){1,2}["'']([^\s\x00\x01"'']{7,})["'']\)'}
  - {id: pgpass_password, class: credential, confidence: medium, validator: password_in_text, keywords: [':5432:', ':6432:'],
    pattern: '[\w*]:[56]432:[\w*.-]+:[\w*.@-]+:([^\s\x00\x01"]{7,})'}
  # Logins without a scheme: Go's driver for MySQL, anything that is named a DSN, Oracle.
  - {id: mysql_dsn_password, class: credential, confidence: high, validator: password_of_user, keywords: ['@tcp', '@unix(', '@cloudsql', '@/'],
    pattern: '\b[A-Za-z_][\w-]{0,63}:([^\s\x00\x01"''`/][^\s\x00\x01"''`]{2,127})@(?:(?:tcp[46]?|unix|cloudsql[\w-]*)\(|/\w)'}
  - {id: named_dsn_password, class: credential, confidence: medium, validator: password_of_user, keywords: [dsn],
    pattern: '(?i)dsn["'']?[\x01:= ]{1,4}["'']?[\w.-]{1,64}:([^\s\x00\x01"''`/][^\s\x00\x01"''`]{2,127})@\w'}
  - {id: oracle_password, class: credential, confidence: high, validator: password_of_user, keywords: ['jdbc:oracle:', sqlplus, sqlldr, expdp, impdp],
    pattern: '(?i)(?:jdbc:oracle:\w+:|\b(?:sqlplus|sqlldr|expdp|impdp) (?:-\w+ ){0,3}(?:userid=)?["'']?)\w{1,64}/([^\s\x00\x01"''`]{3,128})@[\w/(]'}
  # A secret without a prefix, right after the identifier that it belongs to: as the next argument, or in a row.
  - {id: aws_secret_after_id, class: credential, confidence: high, validator: has_digit_and_letter, keywords: [akia, asia],
    pattern: 'A[KS]IA[A-Z0-9]{16}["'']?[,:\s]\s{0,20}["'']?([A-Za-z0-9/+]{40})(?:[^A-Za-z0-9/+=]|\z)'}
  - {id: twilio_secret_after_id, class: credential, confidence: high, validator: has_digit_and_letter,
    pattern: '\b(?:AC|SK)[0-9a-f]{32}["'']?[,:]\s{0,20}["'']?([0-9a-f]{32})\b'}
  - {id: token_as_user, class: credential, confidence: medium, validator: in_query, keywords: ['://'], pattern: 'https?://([\w-]{20,})@'}
  - {id: telegram_address, class: credential, confidence: high, keywords: [/bot], pattern: '/bot([0-9]{6,12}:[\w-]{30,})'}
  # Sluicegate's own secrets. streams/keys/randomness.py puts these marks into them; c2drZXlf is `sgkey_` in base64.
  - {id: sluicegate_token, class: credential, confidence: high, keywords: [sgt_, sgs_], pattern: '(sgt_[0-9a-f]{64}|sgs_[\w-]{43,})'}
  - {id: sluicegate_key, class: credential, confidence: high, keywords: [c2drzxlf, 73676b65795f],
     pattern: '(c2drZXlf(?:[A-Za-z0-9+/]{68}(?:\r?\n[A-Za-z0-9+/]{76})*\r?\n[A-Za-z0-9+/]+|[A-Za-z0-9+/]{35,})=*|(?i:73676b65795f[0-9a-f]{52}))'}
  # A binary key, as `cat`, `cat -v` or Python's `repr` prints it. One of its next bytes is almost surely not printable.
  - {id: sluicegate_raw_key, class: credential, confidence: high, validator: raw_key, keywords: [sgkey_],
     pattern: '(sgkey_[ -~\s]{0,32}?(?:[^ -~\s\x00\x01]|\\x[0-9a-f]{2}|M-))'}
  - {id: sluicegate_key_store, class: credential, confidence: high,
     keywords: [tableseedsseeds, viewseedsseeds, 'create table seeds(unit', 'create view seeds(unit'],
     pattern: '((?:(?:table|view)seedsseeds[^\x00\x01]{0,4}|[\x00\x01]|\A)CREATE (?:TABLE|VIEW) seeds\(unit[ ,][^\x00\x01]*)'}
  # The keys of 0.3.0 and the derived keys of agents have no mark. They are found after the name of their file, or alone
  # on a line, also behind a line number. `cat` joins several of them, because the files end without a line break.
  - id: sluicegate_key_by_file
    class: credential
    confidence: medium
    validator: own_token
    keywords: [.key, .master, audit.token, audit-token, former_key, 'shown only now']
    pattern: '(?:\.key|\.master(?:\.former)?|audit[.-]token|former_key|shown only now)(?:"?[:\x01] ?"?(?:1:)?|(?: <==)?\r?\n)(?:ed25519:)?([\w+/-]{43,}=*)'
  - id: lone_key
    class: credential
    confidence: low
    validator: own_key
    pattern: '(?m)(?:^\}?|\x00|(?:^|\x00)(?:stdout|stderr|output|content|text|result|data|lines)\x01)(?: *[0-9]{1,3}(?:\t|:|→))?((?:[\w-]{43})?(?:(?:ed25519:)?[A-Za-z0-9+/]{42}[AEIMQUYcgkosw048]=)+)(?:\r?$|[^\s"''`,;:|=)<\]\\])'
  - {id: joined_keys, class: credential, confidence: low, validator: own_token,
     pattern: '((?:[A-Za-z0-9+/]{42}[AEIMQUYcgkosw048]=){2,})'}
  - id: lone_token
    class: credential
    confidence: low
    validator: own_key
    pattern: '(?m)(?:^|\x00|(?:^|\x00)(?:stdout|stderr|output|content|text|result|data|lines)\x01)(?: *1(?:\t|:|→))?([\w-]{42}[AEIMQUYcgkosw048])(?:\r?$|\x00)'
  # The passwords of 0.3.0 in logins.json and in Kafka's server.properties.
  - id: sluicegate_login
    class: credential
    confidence: medium
    validator: own_token
    pattern: '(?:["\x00._]|\A)(?:admin|broker|controller|gate|outputs|desk|workflows|timers|oversight|notify|keys|projector|api|web|reviewer|operator|monitor|auditor|(?:agent|worker)\.[\w./-]+)(?:@[\w-]+)?(?:": ?"|\x01|=")([\w-]{32})(?:["\x00]|\z)'
