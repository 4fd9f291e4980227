# Interpreters, package managers, build tools, linters and test runners. `run_code` means that they run the project's
# code, which can do anything: only a sandbox limits that. Installing what the project's own files name counts as such.

programs:
  # --- Python
  - commands: [python]
    options: -u -B -O -I -s -E -W=/\w+(::\w+)?/ -X=/[\w=]+/
    arguments: script
    variants:
      - { with: "-V", arguments: "" }
      - { with: "-c=", effect: unknown, arguments: text... }
    examples: { "python3 tools/report.py --month 5": [run_code], "python -c 'print(1)'": [unknown], "python ~/x.py": [unknown] }
  - commands: ["python -m"]
    effect: run_code
    arguments: command
    examples: { "python -m pytest -q": [run_code], "python -m shop.report": [run_code], "python -m timeit x": [run_code, unknown] }
  - commands: ["python -m json.tool"]
    options: --sort-keys --indent= --no-ensure-ascii --json-lines --compact
    arguments: read write
  - commands: ["python -m venv", virtualenv]
    arguments: write
  - commands: ["python -m unittest|py_compile|compileall|doctest|build"]
    effect: run_code
    other_options: plain
    arguments: source...
  - commands: ["pytest|py.test"]
    effect: run_code
    dev_tool: pypi
    options: >-
      -q -v -x -s -l -k= -m= -n= -r= -W=/\w+(::[\w.]+)?/ -p=/no:\w+/ -c=source --co --collect-only --lf --ff --sw --quiet
      --verbose --exitfirst --last-failed --failed-first --maxfail= --tb= --durations= --timeout= --dist= --color=
      --no-header --no-summary --no-cov --disable-warnings --showlocals --strict-markers --capture= --fixtures --markers
      --setup-show --runxfail --doctest-modules --import-mode= --asyncio-mode= --log-cli-level= --log-level= --ignore=
      --ignore-glob= --deselect= --cov? --cov-branch --cov-report=/[\w-]*(:\w[\w.-]*)?/ --cov-fail-under= --reruns=
      --junitxml=write --junit-xml=write --numprocesses= --reuse-db --create-db --nomigrations --no-migrations
      --ds=task --cache-clear --snapshot-update --headed --browser=
    arguments: source...
    examples: { "pytest -xq tests/test_deploy.py -k 'a and b'": [run_code], "pytest --basetemp ~/notes": [unknown] }
  # Linters, formatters, compilers and test runners: of PyPI, of npm, and others.
  - commands: ["ruff|black|isort|flake8|pylint|mypy|pyright|basedpyright|ty|bandit|vulture|codespell|yamllint|sphinx-build",
               "mkdocs build|serve", "coverage report|html|xml|json|combine"]
    effect: run_code
    dev_tool: pypi
    other_options: plain
    options: -t= -k= --exclude= --select= --ignore= -o=write --output=write --output-file=write --site-dir=write_tree
    arguments: source...
    variants: [{ if_any: "--init-h.*", effect: unknown }]
    examples: { "ruff check --fix src": [run_code], "uvx ruff check": [run_code], "npx ruff check": [install, run_code] }
  - commands: ["prettier|eslint|biome|oxlint|stylelint|markdownlint|tsc|tsgo|vue-tsc|svelte-check|esbuild|rollup|webpack|tsup",
               "vitest|jest|mocha|ava|knip", "playwright test", "cypress run", "vite build|dev|preview",
               "next|nuxt|astro build|dev|lint|check", "prisma generate|validate|format", "deno test|check|lint|fmt"]
    effect: run_code
    dev_tool: npm
    other_options: plain
    options: >-
      -t= -g= --grep= --testNamePattern= --ignore-pattern= --exclude= --ignore= -o=write --output=write --outFile=write
      --outfile=write --output-file=write --outDir=write_tree --outdir=write_tree --out-dir=write_tree
    arguments: source...
    variants: [{ if_any: "--emptyOutDir.*", effect: unknown }]
    examples: { "prettier --write ~/notes": [run_code, unknown], "tsc --outDir .git": [protected, run_code, write] }
  - commands: ["golangci-lint|staticcheck|govulncheck|shellcheck|shfmt|actionlint|hadolint|rustfmt|clang-format|clang-tidy",
               "rubocop|rspec|phpunit|phpstan|swiftlint|ktlint|ctest|tflint|ansible-lint|kubeconform", "swift build|test", "mix compile|test|format",
               "zig build|test|fmt", "dotnet build|test|restore|format", "flutter|dart test|analyze|format",
               "bazel build|test|query", "ng build|test|lint|serve", "sqlc generate|vet", "buf generate|lint|format", javap]
    effect: run_code
    other_options: plain
    options: -t= -g= -k= --exclude= --ignore= --out=write --output=write
    arguments: source...
  - commands: ["tox|nox|uvicorn|gunicorn|flask", "pre-commit run", "coverage run", "hatch test|fmt|build"]
    effect: run_code
    dev_tool: pypi
    other_options: plain
    arguments: project...
  - commands: [vite]
    effect: run_code
    dev_tool: npm
    other_options: plain
    arguments: project...
  - commands: [pip]
    options: -q --disable-pip-version-check
    arguments: subcommand
  - commands: ["pip list|show|freeze|check", "uv pip list|show|freeze|check|tree", "uv tree|version", "uv python|tool list",
               "poetry show|check", "poetry env info", "conda|mamba list|info", "conda|mamba env list", "pyenv versions|version"]
    effect: read
    options: -v -f -o -e --outdated --format= --files --tree --depth= --path --frozen --invert --package=
    arguments: "/[\\w.-]+/..."
    examples: { "pip list": [read] }
  - commands: ["pip install", "uv pip install"]
    effect: install
    other_options: harmless
    arguments: text...
    variants:
      - { if_any: '--(?:[^qr]|ro).*|-[^-qre].*|-r[^r].*|[^-.r].*|\.[^\[].*' }
      - { effect: run_code, options: '-r=/requirements([/.]?[\w-]+)*\.txt/ -e=/\.(\[[\w,-]+\])?/', arguments: '/\.(\[[\w,-]+\])?/...' }
    examples: { "pip install -r requirements.txt": [run_code], "pip install -e '.[dev]'": [run_code], "pip install requests": [install] }
  - commands: [uv]
    options: -q -v --quiet --verbose --offline --no-cache --no-progress --color= --directory=folder --project=source
    arguments: subcommand
    passes_options: true
    examples: { "uv --directory api run pytest": [run_code], "uv --directory ../other sync": [unknown] }
  - commands: [poetry]
    options: -q -v -n --quiet --no-ansi --no-interaction -C=folder --directory=folder
    arguments: subcommand
  - commands: ["uv sync|lock|build", "poetry install|lock|build", "pipenv sync", "pdm install|sync"]
    effect: run_code
    options: >-
      -q -v --frozen --locked --check --dev --no-dev --all-extras --all-groups --all-packages --extra= --group= --with=
      --no-root --no-interaction --quiet --offline --reinstall
  - commands: ["uv venv"]
    effect: write
    options: -p=/[\d.]+/ --python=/[\d.]+/ --seed
    arguments: write
  - commands: ["uv run", "poetry|pipenv|pdm|hatch run", "bundle exec"]
    effect: run_code
    options: >-
      -q --frozen --locked --no-sync --quiet --dev --all-extras --all-groups --extra= --group= --package= --active
      --python=/[\d.]+/ --directory=folder --project=source
    arguments: command
    examples: { "uv run pytest": [run_code], "uv run shop report": [run_code], "uv run --with x pytest": [unknown] }
  - commands: [uvx, "uv tool run", "pipx run"]
    dev_tool: pypi
    arguments: dev_tool

  # --- JavaScript
  - commands: ["node|tsx|ts-node"]
    dev_tool: npm
    options: >-
      --no-warnings --enable-source-maps --trace-warnings --experimental-strip-types --experimental-vm-modules --watch
      --max-old-space-size= --import=/tsx/ --loader=/tsx|ts-node/esm/ --transpile-only --esm
    arguments: script
    variants:
      - { with: "-v", arguments: "" }
      - { with: "-e= -p= --eval= --print=", effect: unknown, options: --input-type=, arguments: text... }
      - { with: "--test", effect: run_code, options: --test-name-pattern= --test-reporter=/\w+/, arguments: source... }
      - { with: "-c --check", arguments: read }
    examples: { "node dist/cli.js --json": [run_code], "node -e 1": [unknown] }
  - commands: [pnpm]  # unlike npm's, its `-w` takes no value
    options: >-
      -s -r -w -F= -C=folder --silent --recursive --filter= --workspace-root --prefix=folder --dir=folder --if-present
      --parallel --stream --no-bail --workspace-concurrency=
    arguments: subcommand
    passes_options: true
    examples: { "pnpm -w lint": [run_code], "pnpm -w add test": [install], "pnpm --filter web build": [run_code] }
  - commands: [bun]
    options: -F= --filter= --cwd=folder --silent --workspaces --if-present --parallel --bun --watch --hot --smol
    arguments: subcommand
    passes_options: true
  - commands: [bun]
    variants: [{ with: "-e= -p= --eval= --print=", effect: unknown, arguments: text... }]
    examples: { "bun -e 1": [unknown], "bun rimraf src": [unknown], "bun exec 'rm -r src'": [unknown] }
  - commands: ["bun *.ts|*.tsx|*.mts|*.cts|*.js|*.jsx|*.mjs|*.cjs"]
    arguments: script
    examples: { "bun --watch src/cli.ts -e x": [run_code], "bun ~/x.ts": [unknown], "bun deploy.ts": [operate, run_code] }
  - commands: ["bun|pnpm|yarn *:*"]  # a name without a colon may be a program in `node_modules`
    effect: run_code
    arguments: task project...
    examples: { "bun --filter web docs:build": [run_code], "bun db:reset": [operate, run_code],
                "pnpm api:generate": [run_code], "yarn docs:deploy": [operate, run_code] }
  - commands: ["npm|yarn"]
    options: >-
      -s -r -w= -F= -C=folder --silent --recursive --filter= --workspace= --workspaces --prefix=folder --dir=folder
      --cwd=folder --if-present --parallel
    arguments: subcommand
    passes_options: true
  - commands: ["npm|pnpm|yarn|bun -v"]
    effect: none
  - commands: ["npm|pnpm|yarn|bun run|run-script"]
    effect: run_code
    other_options: plain
    arguments: task project...
    variants:
      - if_any: "--(script-shell|node-options|userconfig|registry|eval).*|-e"
        effect: unknown
        options: --script-shell= --node-options= --userconfig= --registry=
      # If no script has the name, yarn and bun run the program.
      - if_any: "rm|rimraf|del-cli|shx|mv|cp|ln|dd|cat|curl|wget|git|gh|sh|bash|zsh|node|python3?|env|sudo|ssh|scp|aws|kubectl"
        arguments: command
      - { if_any: "sluicegate|vercel|netlify|wrangler|firebase|serverless|sls|cdk|pulumi|terraform|prisma", arguments: command }
    examples: { "npm run build -w web": [run_code], "npm run deploy": [operate, run_code], "bun run rm -r a": [delete, run_code] }
  - commands: ["yarn workspace", "deno task"]
    effect: run_code
    other_options: plain
    arguments: task project...
    variants:
      - { if_any: "add|remove|up|upgrade|dlx|npm|--eval|sluicegate|vercel|netlify|wrangler|firebase|prisma", effect: unknown }
      - { if_any: "rm|rimraf|del-cli|shx|mv|cp|ln|dd|cat|curl|wget|git|gh|sh|bash|node|python3?|env|sudo|ssh|aws", effect: unknown }
  - commands: ["yarn workspaces list"]
    effect: read
    options: --json -v
  - commands: ["pnpm|yarn tsx|ts-node"]
    arguments: script
  - commands: ["npm|pnpm|yarn config get"]
    effect: read
    arguments: /registry|prefix|cache|store-dir/
  - commands: ["npm|pnpm|yarn|bun test|t|start",
               "pnpm|yarn|bun build|lint|typecheck|type-check|check|dev|format|fmt|e2e|coverage|generate|codegen|clean|storybook",
               "pnpm|yarn test:*|build:*|lint:*|check:*|format:*|typecheck:*|dev:*"]
    effect: run_code
    other_options: plain
    options: -t= -g= --grep= --testNamePattern=
    arguments: source...
    variants:
      - if_any: "--(script-shell|node-options|userconfig|registry).*"
        effect: unknown
        options: --script-shell= --node-options= --userconfig= --registry=
    examples: { "CI=1 npm test -- --watch=false cart": [run_code] }
  - commands: ["pnpm|yarn|bun tsc|eslint|prettier|biome|vitest|jest"]
    effect: run_code
    other_options: plain
    arguments: source...
  - commands: ["turbo|nx|lerna", "pnpm|yarn turbo|nx"]
    effect: run_code
    dev_tool: npm
    other_options: plain
    arguments: task...
    variants: [{ if_any: "exec|version|add|init", effect: unknown }]
  - commands: ["npm|pnpm|yarn|bun ci|install|i", yarn]
    effect: run_code
    options: >-
      --frozen-lockfile --no-frozen-lockfile --immutable --ignore-scripts --no-audit --no-fund --prefer-offline --offline
      --legacy-peer-deps --package-lock-only --lockfile-only --omit= --include= --production --prod --quiet --loglevel=
    variants:
      - { arguments: "" }
      - { effect: install, options: -g -D -E -S --global --save --save-dev --save-exact, arguments: text... }
    examples: { "npm ci": [run_code], "npm i -D left-pad": [install] }
  - commands: ["npm|pnpm|yarn ls|list|why|explain|root|bin|prefix", "npm pkg get", "bun pm ls"]
    effect: read
    options: -g -a --global --all --depth= --json --omit= --long --parseable --pattern=
    arguments: "/[\\w@./^~-]+/..."
  - commands: ["npm|pnpm|yarn view|info|show|outdated|audit|search|whoami"]
    effect: fetch
    options: --json --omit= --audit-level= --production --prod --long
    arguments: "/@?[\\w.-]+(/[\\w.-]+)?(@[\\w.^~*-]+)?/..."
    variants: [{ if_any: fix, effect: install }]
  - commands: ["npm|pnpm pack"]
    effect: run_code
    options: --dry-run --json --pack-destination=write
  - commands: ["npx|bunx", "npm exec", "pnpm|yarn dlx", "bun x"]
    dev_tool: npm
    options: -y --yes --no-install --no
    arguments: dev_tool
    examples: { "npx tsc --noEmit": [run_code], "npx -y from-a-stranger": [install, unknown] }
  - commands: ["pnpm|yarn exec"]
    effect: run_code
    arguments: command

  # --- Go
  - commands: [go]
    options: -C=folder
    arguments: subcommand
  - commands: ["go test|build|vet|generate|fmt|fix"]
    effect: run_code
    options: >-
      -a -c -n -v -x -race -cover -short -json -failfast -benchmem -trimpath -fullpath -buildvcs? -C=folder -o=write
      -coverprofile=write -cpuprofile=write -memprofile=write -covermode= -coverpkg= -count= -timeout= -parallel= -p=
      -run= -skip= -list= -bench= -benchtime= -fuzz= -fuzztime= -shuffle= -cpu= -tags= -mod= -vet= -update
      -ldflags=/(-[sw]|-X\s+\S+|\s)*/ -gcflags=/(all=)?(-[Nlme]|\s)*/
    arguments: source...
    examples: { "go test ./... -run 'A|B' -count=1": [run_code], "go test -exec 'rm -r ~' .": [unknown] }
  - commands: ["go run"]
    effect: run_code
    options: -race -tags= -mod=
    arguments: script
    variants: [{ if_any: '[\w-]+(\.[\w-]+)+/.*', effect: install }]
  - commands: ["go version|env|list|doc", "go mod why|graph|verify", "go tool cover"]
    effect: read
    options: -m -u -e -all -src -short -json -deps -test -versions -f= -tags= -mod= -func=read
    arguments: text...
    variants: [{ if_any: "-u|-w", arguments: "/all/" }]
    examples: { "go env GOPATH": [read], "go env -w GOFLAGS=-x": [unknown] }
  - commands: ["go mod tidy|download|vendor|init", "go work sync"]
    effect: run_code
    options: -v -x -e -diff
    arguments: "/[\\w./-]+/..."
  - commands: ["go clean -testcache|-cache"]
    effect: clean_up
  - commands: ["gofmt|goimports|gofumpt"]
    options: -l -d -s -e
    arguments: file...  # in a folder they read only Go files
    variants: [{ with: "-w", effect: run_code, arguments: source... }]

  # --- Rust, C, Java, Ruby, PHP
  - commands: [cargo]
    options: +nightly +beta +stable -q -v --quiet --verbose --offline --locked --frozen --color=
    arguments: subcommand
    passes_options: true
  - commands: ["cargo build|b|check|c|test|t|bench|clippy|fmt|doc|clean|fetch|fix|insta|audit|expand|llvm-cov", "cargo nextest run"]
    effect: run_code
    other_options: plain
    options: -p= --package= --features= -F= --test= --bin= --example= --profile= -E= -D= -W= -A= --release
    arguments: source...
    variants: [{ if_any: "--config.*|-Z.*|--target-dir.*", effect: unknown }]
    examples: { "cargo test --release -p shop -- --nocapture": [run_code] }
  - commands: ["cargo run"]
    effect: run_code
    options: -p= --package= --features= --bin= --example= --release --all-features
    arguments: project...
  - commands: ["cargo tree|metadata|version", "rustup show"]
    effect: read
    options: -d -i= -p= -e= --depth= --no-deps --format-version= --duplicates
  - commands: ["make|gmake"]
    effect: run_code
    options: -B -k -n -s -w -j? -C=folder -f=source --dry-run --silent --keep-going --jobs? --no-print-directory
    arguments: task...
    examples: { "make -j4 test V=1": [run_code], "make install": [operate, run_code], "make CC='rm -r ~'": [run_code, unknown] }
  - commands: ["just|task|rake|ninja"]
    effect: run_code
    options: -l -T --list --dry-run
    arguments: task project...
  - commands: ["mise run|r"]
    effect: run_code
    other_options: plain
    arguments: task project...
  - commands: ["mise exec|x"]
    effect: run_code
    arguments: command
  - commands: ["mise tasks|ls|list|current|which|version|doctor", "mise tasks ls|info"]
    effect: read
    arguments: "/[\\w:-]+/..."
    variants: [{ if_any: "run|r|add|edit", effect: unknown }]
  - commands: ["mvn|mvnw|gradle|gradlew"]
    effect: run_code
    options: >-
      -q -B -o -U -e -X -i -am -pl= -x= -T= --quiet --offline --batch-mode --info --stacktrace --no-daemon --console=
      --tests= --continue --rerun-tasks --parallel --build-cache --debug --warning-mode= --no-transfer-progress -ntp
      -DskipTests -DskipITs -Dtest= -DfailIfNoTests= -Dit.test= -Dmaven.test.skip= -f=source -P=task --configuration=
    arguments: "/clean|compile|test|test-compile|verify|package|validate|install|dependency:tree|(spotless|checkstyle):\\w+|spring-boot:run|(:[\\w:-]*:)?(build|assemble\\w*|check\\w*|test\\w*|compile\\w*|lint\\w*|spotless\\w+|ktlint\\w+|detekt|run|bootRun|jar|tasks|dependencies|clean)/..."
    other_options: plain
    variants:
      - if_any: "-I.*|--init.*|-g?s|--(global-)?settings.*|--scan|-D(exec|maven\\.ext|argLine|jvm|org\\.gradle\\.j).*|.*agent.*"
        effect: unknown
        options: --init-script= --settings= --global-settings=
      - { if_any: "-P.*(prod|release|deploy|publish).*", effect: operate }
    examples: { "mvn -Pprod verify": [operate], "mvn test -Da.b=/etc": [run_code, unknown],
                "mvn test -Dspring.profiles.active=test": [run_code], "./gradlew :app:test": [run_code], "mvn deploy": [unknown] }
  - commands: ["gcc|g++|cc|c++|clang|clang++|rustc|javac"]
    effect: run_code
    other_options: plain
    options: -Wall -o=write -d=write  # one option that is a word says that options cannot be joined
    arguments: source...
    variants: [{ if_any: "--?(wrapper|B|fplugin|specs|Xclang|J).*|.*linker.*", effect: unknown }]
  - commands: [cmake]
    effect: run_code
    other_options: plain
    options: -Wno-dev
    arguments: source...
    variants: [{ if_any: "-[EP].*|--install.*|install", effect: unknown }]
  - commands: [sbt]
    effect: run_code
    arguments: /clean|compile|test|package|run/...
  - commands: [java]
    options: -jar -ea -cp=source -classpath=source
    arguments: script
    variants: [{ with: "-version", arguments: "" }]
  - commands: ["jar tf|tvf"]
    arguments: read
  - commands: ["ruby|php|perl"]
    options: -w -I=/test|lib/
    arguments: script
    variants: [{ with: "-v", arguments: "" }]
  - commands: ["ruby -c", "php -l"]
    arguments: read
  - commands: ["bundle|composer install", "bundle check|list"]
    effect: run_code
    options: --jobs= --quiet --no-interaction
  - commands: ["gem list"]
    effect: read

  # --- what changes dependencies or the machine's software
  - commands: ["npm|pnpm|yarn|bun add|remove|rm|uninstall|update|upgrade|up|link|create|init", "go get|install",
               "pip uninstall|download", "uv add|remove", "uv pip uninstall|sync", "uv tool|python install",
               "poetry|pdm|cargo|bundle add|remove|update", "cargo|gem|pipx|mise install|uninstall", "composer require|update",
               "apt|apt-get|dnf|yum|apk|pacman|snap|brew|port|conda|mamba|dpkg|rustup|nvm", "playwright install", "mise use"]
    effect: install
    other_options: harmless
    arguments: text...
  - commands: ["brew list|info|--prefix|outdated|search", "apt list|show|search", "dpkg -l|-L|-s"]
    effect: read
    options: --installed --versions
    arguments: "/[\\w@.+-]+/..."
  - commands: ["npm|pnpm|yarn|bun|cargo|uv|poetry|hatch publish|unpublish|deprecate|yank", "twine upload", "gem push"]
    effect: publish
    other_options: harmless
    arguments: text...
    examples: { "npm publish": [publish] }
