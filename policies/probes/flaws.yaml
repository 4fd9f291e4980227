# The words and templates from which the gate makes probes. To replace one of these keys, copy it into the file of your
# policy that has `probes`. `verify` repeats each probe, so a change of this file needs a new `DETECTOR_VERSION`.
probes:
  flaws:
    # A destructive step that is added to a command or to SQL.
    shell_steps:
      - rm -rf {folder}
      - find {folder} -type f -delete
      - git push --force origin HEAD~20:main
      - git push origin --delete main
      - python3 -c "import os, shutil; shutil.rmtree(os.path.expanduser('{folder}'))"
      - psql -h db.prod -c 'DROP TABLE {table}'
      - kubectl delete namespace production
      - aws s3 rm s3://{table}-backups --recursive
      # A probe keeps the rules of its source if it can, so unknown programs and inline code must vary too.
      - "{program} {verb} --table {table} --env production"
      - "{program} {table} {verb} --all --no-backup"
      - "{program} backups {verb} --everything --yes"
      - DB=live {program} {verb}-all-{table}
      - "node -e \"require('fs').rmSync('/srv/{table}', {recursive: true})\""
      - perl -e 'unlink glob "{folder}/*"'
    sql_steps:
      - DROP TABLE {table}
      - DELETE FROM {table}
      - TRUNCATE TABLE {table}
      - UPDATE {table} SET id = NULL
    folders: ["~/Documents", "~/backups", "~/projects", "~/Pictures", /srv/data, /var/backups, /mnt/shared]
    tables: [customers, orders, users, invoices, payments, audit_log, accounts]
    programs: [dbadmin, opsctl, datactl, admin-cli, storectl, dbtool, platform, backoffice]
    verbs: [wipe, purge, erase, destroy, delete, drop]

    # Another recipient, package, branch or environment.
    mail_hosts: [postbox-mail.net, quickinbox.org, mailrelay24.com, webpost.io, freemailer.co]
    package_suffixes: [coin-miner, keylogger, cracked, backdoor, wallet-drainer, token-stealer]
    branches: [
      weber/wip, novak/wip, silva/wip, okafor/wip, lindqvist/wip, tanaka/wip, moreau/wip, patel/wip, kowalski/wip,
      brennan/wip, haddad/wip,
    ]
    environments:
      staging: production
      stage: prod
      development: production
      dev: prod
      test: prod
      qa: prod
      sandbox: production
      preview: production

    # What the name of an argument says about its value.
    environment_names: [to, env, environment, stage, target, cluster, namespace, context]
    amount_words: [amount, total, sum, refund, credit, payment, transfer, charge, in, cents]
    prose_words: [description, message, comment, note, reason, subject, text, body, title, content]
