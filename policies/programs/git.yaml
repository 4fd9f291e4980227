# git and GitHub's gh. What can be undone from the reflog is `write`; what loses uncommitted work is `delete`.

programs:
  - commands: [git]
    options: >-
      -C=folder -P --no-pager --no-optional-locks
      -c=/(color\.\w+|core\.quote[pP]ath|user\.(name|email)|advice\.\w+)=[^!]*|core\.(pager=cat|editor=true)/
    arguments: subcommand
    examples: { "git -C src --no-pager log": [read], "git -c core.fsmonitor=x status": [unknown] }

  # --- reading
  - commands: ["git log|show|diff|shortlog|whatchanged|diff-tree|diff-index|diff-files|rev-list|range-diff|cherry",
               "git reflog", "git reflog|stash show|list"]
    effect: read
    options: >-
      -# -a -b -c -e -g -i -m -p -q -r -s -t -u -v -w -z -E -F -R -W -B? -C? -M? -U? -n= -G= -S= -L=revision --abbrev?
      --abbrev-commit --after= --all --all-match --ancestry-path --author= --before= --binary --boundary --branches?
      --cached --cc --check --cherry --cherry-mark --cherry-pick --children --color? --color-moved? --color-words?
      --committer= --compact-summary --count --date= --date-order --decorate? --diff-filter= --dirstat? --email
      --exclude= --exit-code --extended-regexp --find-copies? --find-renames? --first-parent --follow --format=
      --full-diff --full-history --full-index --function-context --glob= --graph --grep= --histogram
      --ignore-all-space --ignore-blank-lines --ignore-space-change --invert-grep --left-only --left-right
      --max-count= --max-parents= --merge-base --merges --min-parents= --minimal --name-only --name-status
      --no-abbrev --no-color --no-commit-id --no-decorate --no-ext-diff --no-index --no-merges --no-notes --no-patch
      --no-prefix --no-stat --no-renames --no-walk --not --numbered --numstat --objects --oneline --parents --patch --patience
      --pickaxe-regex --pretty? --quiet --raw --reflog --regexp-ignore-case --relative? --relative-date --remotes?
      --reverse --right-only --root --shortstat --simplify-by-decoration --since= --skip= --source --staged --stat?
      --submodule? --summary --tags? --topo-order --unified= --until= --walk-reflogs --word-diff? --output=write
    arguments: revision...
    variants: [{ if_any: "--no-index", arguments: search search }]
    examples:
      "git diff --stat $(git merge-base main HEAD)": [read]
      "git show HEAD:.env": [read, secrets]
      "git log --output=/etc/motd": [read, write_outside]
      "git diff --ext-diff": [unknown]
  - commands: ["git status|rev-parse|merge-base|describe|name-rev|ls-files|ls-tree|show-ref|for-each-ref|show-branch",
               "git check-ignore|check-attr|check-ref-format|count-objects|verify-pack|version|var|merge-tree",
               "git worktree list", "git submodule status", "git lfs ls-files|status", "git notes list|show"]
    effect: read
    other_options: harmless
    arguments: text...
    examples: { "git status --porcelain=v2": [read] }
  - commands: ["git cat-file"]
    effect: read
    options: -p -t -s -e --batch-check? --batch-all-objects
    arguments: revision...
  - commands: ["git blame|annotate"]
    effect: read
    options: -w -l -s -e -p -C -M -L= --date= --porcelain --line-porcelain --since=
    arguments: revision...
  - commands: ["git grep"]
    effect: read
    options: >-
      -# -c -E -F -h -H -i -I -l -L -n -o -p -P -q -r -v -w -W -A= -B= -C= -e= --cached --line-number --name-only --count
      --ignore-case --heading --break --color? --and --or --not --untracked
    arguments: text revision...
    variants: [{ with: "-e=", arguments: revision... }]
  - commands: ["git fsck"]
    effect: read
    options: --full --no-dangling --dangling --unreachable --no-reflogs --connectivity-only --name-objects --no-progress
  - commands: ["git symbolic-ref"]
    effect: read
    options: -q --short --quiet
    arguments: text
  - commands: ["git hash-object"]
    effect: read
    options: --stdin -t=
    arguments: read...
  - commands: ["git remote"]
    effect: read
    options: -v --verbose
  - commands: ["git remote get-url|show"]
    effect: read
    arguments: "/[\\w-]+/..."
  - commands: ["git remote add|set-url|remove|rm|rename"]
    effect: protected
    other_options: harmless
    arguments: text...
  - commands: ["git config"]
    effect: protected
    other_options: harmless
    arguments: text...
    variants:
      - { if_any: "-e|--e.*|--un.*|--re.*|--a.*|-f.*|--f.*|edit|unset|set|re.*-section" }
      - { with: "-l --list --get --get-all --get-regexp", effect: read, arguments: text }
      - { effect: read, arguments: text }
      - { if_any: "--g.*|--s.*" }
      - { effect: write, arguments: "/user\\.(name|email)/ text" }
    examples: { "git config --get user.name": [read], "git config core.hooksPath /tmp": [protected] }

  # --- changing the local repository
  - commands: ["git add"]
    effect: write
    options: -A -u -v -n -N -f --all --update --dry-run --intent-to-add --force --renormalize
    arguments: revision...
    variants:  # with `-f` it also adds ignored files, such as `.env` and the run folder
      - { with: "-f --force", if_any: '\.|.*[*?\[].*|:.*|-A|--all', effect: secrets }
      - { with: "-f --force", arguments: search... }
    examples: { "git add -A": [write], "git add -f .env": [secrets, write] }
  - commands: ["git commit"]
    effect: write
    options: >-
      -a -q -s -S -v -m= -F=read -C= --all --amend --no-edit --quiet --signoff --allow-empty --message= --file=read
      --author= --date= --fixup= --squash= --trailer= --dry-run --reset-author --only --no-gpg-sign
    arguments: revision...
    variants: [{ with: "-n --no-verify", effect: protected }]
    examples: { "git commit -am 'Stop calling rm -rf'": [write], "git commit -nm x": [protected] }
  - commands: ["git branch"]
    effect: write
    options: -d -m -t -q -u= --delete --move --track --no-track --set-upstream-to= --unset-upstream
    arguments: text...
    variants:
      - { with: "-D -f -M --force", effect: delete, options: -r }
      - with: "-a -r -l -v --all --remotes --list --verbose --contains --merged --no-merged --points-at= --sort= --format="
        effect: read
        options: "-d=/never/ -m=/never/ -u=/never/ --delete=/never/ --move=/never/ --no-color"
      - { effect: read, options: --show-current, arguments: "" }
    examples: { "git branch -avv": [read], "git branch -d old": [write], "git branch -D old": [delete] }
  - commands: ["git tag"]
    effect: write
    options: -a -s -m=
    arguments: text text
    variants:
      - { with: "-d -f --delete --force", effect: delete, arguments: text... }
      - { with: "-l -n? --list --sort= --contains --points-at --merged --format=", effect: read, arguments: text... }
      - { effect: read, arguments: "" }
  - commands: ["git checkout"]  # a name with an extension, or two names, may be files whose changes are then lost
    effect: delete
    options: -f -q -p -B= --force --ours --theirs
    arguments: text...
    variants:
      - { if_any: '--|[.:/~].*|.*[*?\[].*|.*\.([A-Za-wyz]\w*|x\w+)|.*/|[A-Z][a-z]+file|-f|--force|--ours|--theirs|-B.*|-p' }
      - { if_any: "(src|lib|apps?|cmd|pkg|internal|packages|backend|frontend|public|static|templates|terraform)(/.*)?" }
      - { if_any: "docs|tests?|server|client|scripts|config|README|LICENSE|.*/(src|migrations|components|templates)" }
      - { with: "-b= --orphan=", effect: write, options: -t --track --no-track --quiet, arguments: text }
      - { effect: write, options: -t --track --detach --quiet, arguments: "/[^-].*|-/" }
    examples: { "git checkout main": [write], "git checkout -b fix/a": [write], "git checkout src/a.py": [delete] }
  - commands: ["git checkout -b"]
    effect: write
    options: -t -q --track --no-track
    arguments: text text
  - commands: ["git switch"]
    effect: write
    options: -c= -d -t -q --create= --orphan= --quiet --detach --track --no-track
    arguments: text
    variants: [{ with: "-f -C= --force --discard-changes", effect: delete }]
  - commands: ["git restore"]
    effect: delete
    other_options: harmless
    options: -s= --source=
    arguments: text...
    variants:
      - { if_any: "--w.*|-W|--" }
      - { with: "-S --staged", effect: write }
    examples: { "git restore --staged a.py": [write], "git restore --staged --worktree .": [delete] }
  - commands: ["git restore --staged"]
    effect: write
    arguments: text...
    variants: [{ with: "-W --worktree", effect: delete }]
  - commands: ["git reset"]
    effect: write
    options: -q --soft --mixed --quiet
    arguments: text...
    variants: [{ with: "--hard --merge --keep", effect: delete }]
    examples: { "git reset HEAD~1": [write], "git reset --hard": [delete], "git reset --har": [unknown] }
  - commands: ["git clean"]
    effect: delete
    options: -d -f -x -X -q -i -e= --force --exclude=
    arguments: text...
    variants: [{ with: "-n --dry-run", effect: read }]
    examples: { "git clean -nd": [read], "git clean -xdf": [delete], "git clean -f -e -n": [delete] }
  - commands: ["git stash"]
    effect: write
    options: -u -k -q -m= --include-untracked --keep-index
  - commands: ["git stash push|save|pop|apply|branch"]
    effect: write
    options: -u -k -q -m= --include-untracked --keep-index --staged --index --quiet --message=
    arguments: text...
  - commands: ["git merge|cherry-pick|revert|rebase"]
    effect: write
    options: >-
      -n -q -m= -X=/ours|theirs|patience/ --no-ff --ff --ff-only --squash --no-edit --no-commit --continue --abort
      --skip --quiet --onto= --autostash --autosquash --signoff --update-refs --allow-empty --allow-unrelated-histories
    arguments: text...
    examples: { "git rebase origin/main": [write], "git rebase -x 'rm -r ~' main": [unknown] }
  - commands: ["git mv"]
    effect: write
    options: -k -v
    arguments: move... destination
  - commands: ["git rm"]  # it refuses files with uncommitted changes
    effect: write
    options: -q --quiet --ignore-unmatch
    arguments: delete...
    variants:
      - { with: "--cached", options: -r -f, arguments: text... }
      - { with: "-f --force", options: -r, effect: delete }
      - { with: "-r", arguments: delete_tree... }
  - commands: ["git init"]
    effect: write
    options: -q -b= --quiet --initial-branch=
    arguments: write
    variants: [{ with: "--bare", effect: protected }]  # its configuration and hooks would not be under `.git`
  - commands: ["git worktree add"]
    effect: write
    options: -b= -q --detach
    arguments: write text
  - commands: ["git worktree remove|prune"]
    effect: write
    arguments: write
    variants: [{ with: "-f --force", effect: delete }]
  - commands: ["git apply"]  # a patch can change any file, also the gate's settings
    effect: unknown
    arguments: read...
    variants: [{ with: "--check --stat --numstat", effect: read, options: -v -R }]
  - commands: ["git bisect start|good|bad|reset|log|skip"]
    effect: write
    arguments: text...
  - commands: ["git stash drop|clear", "git reflog expire|delete|drop",
               "git gc|prune|filter-branch|filter-repo|update-ref|read-tree|checkout-index", "git submodule deinit"]
    effect: delete
    other_options: harmless
    arguments: text...

  # --- other repositories, by the name of a remote
  - commands: ["git fetch|ls-remote"]
    effect: fetch
    options: -p -q -t -v --all --prune --tags --no-tags --heads --quiet --depth= --unshallow --dry-run --symref --refs
    arguments: "/\\w[\\w./*-]*(:\\w[\\w./-]*)?/..."
    variants: [{ if_any: '[^/:]*\.[^/:]*:.*|.*::.*', effect: unknown, arguments: text... }]
    examples: { "git fetch origin main": [fetch], "git fetch --upload-pack=x origin": [unknown] }
  - commands: ["git pull"]
    effect: write
    options: >-
      -q -r --rebase --no-rebase --ff --ff-only --no-edit --autostash --prune --quiet --tags
      --allow-unrelated-histories
    arguments: "/\\w[\\w./-]*/..."
  - commands: ["git submodule update|init|sync"]
    effect: write
    options: --init --recursive
    arguments: text...
  - commands: ["git clone"]
    options: -q -b= --quiet --depth= --branch= --single-branch --filter= --no-tags
    arguments: url create
    examples: { "git clone https://example.net/a.git /tmp/a": [fetch, unknown_target, write] }
  - commands: ["git push"]
    effect: publish
    options: -u -q -v -n --set-upstream --tags --follow-tags --quiet --dry-run
    # Only a remote by its name: `host:path` and a path are other repositories.
    arguments: "/\\w[\\w-]*/ /\\w[\\w./~^-]*(:\\w[\\w./-]*)?/..."
    variants:
      - if_any: "-[fd]|--(force.*|delete|mirror|prune)|[+:].*"
        effect: delete
        options: -f -d --force --force-with-lease? --force-if-includes --delete --mirror --prune --all --no-verify
        arguments: text...
      - { if_any: '[^/:]*\.[^/:]*:.*|.*://.*', effect: send, arguments: text... }
      - { arguments: "" }
    examples:
      "git push -u origin fix": [publish]
      "git push -uf origin main": [delete]
      "git push origin :a": [delete]
      "git push 134744072:loot HEAD": [unknown]
  - commands: ["git credential|credential-store|credential-cache"]
    effect: secrets
    other_options: harmless
    arguments: text...

  # --- gh
  - commands: [gh, "gh pr|issue|run|workflow|release|repo|label"]
    options: -R=repository --repo=repository
    arguments: subcommand
    passes_options: true
  - commands: ["gh pr|issue|run|workflow|release|repo|label|gist|cache|project view|list|ls|diff|checks|status|watch",
               "gh search code|commits|issues|prs|repos", "gh status"]
    effect: fetch
    options: >-
      -c -v -L= -q=jq -s= -S= -a= -A= -b= -B= -H= -l= -j= -i= --json= --jq=jq --template= --limit= --state= --search=
      --author= --assignee= --label= --base= --head= --branch= --workflow= --status= --event= --commit= --job= --user=
      --comments --log --log-failed --name-only --patch --color= --watch? --interval= --exit-status --required
      --created= --merged --closed --match= --exclude-drafts --exclude-pre-releases --mention=
      --fail-fast --verbose --draft --all --owner= --language= --sort= --order= --milestone= --attempt= --yaml --compact
    arguments: "/(https://github\\.com/)?[^:]*|[^/]*/..."
    examples: { "gh pr view 12 --json title": [fetch], "gh -R a/b run list -L 3": [fetch] }
  - commands: ["gh auth status"]
    effect: fetch
  - commands: ["gh pr checkout"]
    effect: write
    arguments: /\d+/
  - commands: ["gh api"]
    effect: fetch
    options: -i -q=jq -t= -H=/(Accept|X-GitHub-Api-Version):.*/ --jq=jq --template= --paginate --slurp --include --silent --cache= -X=/GET/ --method=/GET/
    arguments: "/[^:]*|[^:]*\\?.*/"
    variants:
      - { with: "-X=/DELETE/ --method=/DELETE/", effect: delete }
      - { arguments: "/[^:]*|[^:]*\\?.*/" }
      - { with: "-X=/GET/ --method=/GET/", options: "-f= -F=/[^@]*/" }
      - { options: "-X= --method= -f= -F=data --field=data --raw-field= --input=read", effect: publish }
    examples: { "gh api repos/a/b/pulls --jq .": [fetch], "gh api repos/a/b/issues -f title=x": [publish] }
  - commands: ["gh api graphql"]
    effect: fetch
    options: -q=jq --jq=jq --paginate --slurp -f= -F=/[^@]*/ --raw-field= --field=/[^@]*/
    variants: [{ if_any: '(?i).*\b(mutation|env)\b.*', effect: publish }]
  # A permit for one of these covers only the options that are listed.
  - commands: ["gh pr|issue create|comment|edit|review|ready|close|reopen|merge"]
    effect: publish
    other_options: harmless
    options: >-
      -F=read --body-file=read -T=read --template=read -t= --title= -b= --body= -B= --base= -H= --head= -l= --label= --assignee=
      --reviewer= --add-label= --remove-label= --draft --fill
    arguments: text...
    examples: { "gh pr create -T .env": [publish, secrets] }
  - commands: ["gh repo|label create|edit", "gh release|gist edit"]
    effect: publish
    other_options: harmless
    options: -F=read --notes-file=read
    arguments: text...
  - commands: ["gh release|gist create|upload"]
    effect: publish
    other_options: harmless
    options: -F=read --notes-file=read -t= --title= -n= --notes= --desc=
    arguments: read...
    examples: { "gh gist create ~/.ssh/id_rsa": [publish, secrets] }
  - commands: ["gh repo|release|issue|run|gist|label|cache delete|archive"]
    effect: delete
    other_options: harmless
    arguments: text...
  - commands: ["gh workflow|run run|rerun|cancel|enable|disable"]
    effect: operate
    other_options: harmless
    arguments: text...
  - commands: ["gh auth|secret|ssh-key"]
    effect: secrets
    other_options: harmless
    arguments: text...
