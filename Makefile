# `make` prints what there is. Everything runs from .venv, which the first target that needs it makes.

PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin
STAMP := $(VENV)/.installed
DEV_STAMP := $(VENV)/.installed-dev
# uv installs the lock in seconds where pip takes minutes; it comes from the lock, too.
# It would link the files to its cache, through which a command in a coding agent's sandbox could change the gate's code.
UV := $(BIN)/uv pip install --link-mode=copy --quiet --no-deps --python $(BIN)/python
# Without compiled modules every process compiles all of them again: dozens of processes start in a demo or a test run.
unexport PYTHONDONTWRITEBYTECODE
# macOS has no GNU sha256sum.
SHA256SUM = $(if $(shell sha256sum --version 2>/dev/null | grep GNU),sha256sum,shasum -a 256)

.DEFAULT_GOAL := help
.PHONY: docs help install install-dev demo shop play browser node test test-smoke test-all test-core test-slow test-system test-adapters coverage test-page test-platform tools check bench campaign lock

help: ## this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-16s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

install: $(STAMP) ## make .venv with everything that running Sluicegate needs (PYTHON=... chooses another interpreter)

# A virtual environment has absolute paths, so it is made again after the checkout was moved or copied.
HAS_MOVED := $(shell old=$$(cat $(VENV)/lib/*/site-packages/__editable__.sluicegate-*.pth 2>/dev/null) && \
	! test "$$old" -ef . && ! test -L $(VENV) && echo yes)
ifeq ($(HAS_MOVED),yes)
.PHONY: $(STAMP)
endif

# The stamp is written last: an install that was interrupted is begun again, a finished one costs nothing.
# pyproject.toml says which packages are needed; the lock gives their versions and hashes. Of the tools, setuptools
# installs the project, and pytest runs examples/test_your_policy.py. The SQL parser is compiled here, because the gate
# would otherwise compile it while it judges the first SQL statement, and all agents would wait.
$(STAMP): requirements.lock pyproject.toml
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 11))' || \
		{ echo 'python 3.11 or newer is needed; name one: make install PYTHON=python3.12' >&2; exit 1; }
	@test -z '$(HAS_MOVED)' && test -x $(BIN)/python && $(BIN)/python -m pip --version >/dev/null 2>&1 || $(PYTHON) -m venv --clear $(VENV) || \
		{ echo '`$(PYTHON) -m venv` does not work here; on Debian install python3-venv' >&2; exit 1; }
	@echo "installing packages into $(VENV), once (about 0.9 GB on disk, up to a few minutes)"
	@awk '/^[a-z]/ { own = /^uv==/ } own' requirements.lock > $(VENV)/uv.txt
	@$(BIN)/python -m pip install --quiet --disable-pip-version-check --require-hashes --no-deps -r $(VENV)/uv.txt
	@printf 'setuptools\npytest\n' | $(BIN)/uv pip compile --quiet --no-build --python $(BIN)/python - pyproject.toml \
		--extra all --constraints requirements.lock --output-file $(VENV)/needed.txt
	@$(UV) --require-hashes -r $(VENV)/needed.txt --constraints requirements.lock
	@$(UV) --no-build-isolation -e .
	@$(BIN)/python -m compileall -q $(VENV)/lib/*/site-packages/sqlglot
	@touch $@
	@echo "installed; next: $(if $(HAS_MOVED),run $(BIN)/sluicegate setup again if you use it,make demo)"

install-dev: $(DEV_STAMP) ## add the tools for development; the targets that need them do this by themselves

# Prints the locked packages for development. Presidio is left out: it is large, and only `make campaign` needs it.
DEV_PACKAGES = $(BIN)/uv pip compile --quiet --python $(BIN)/python pyproject.toml --group dev \
	$(patsubst %,--extra %,$(filter-out presidio,$(LOCKED))) --constraints requirements.lock --no-annotate --no-header

$(DEV_STAMP): $(STAMP)
	@$(DEV_PACKAGES) > $(VENV)/needed-dev.txt
	@$(UV) --require-hashes -r $(VENV)/needed-dev.txt --constraints requirements.lock
	@touch $@

demo: $(STAMP) ## the five patterns, a workflow, an attack and an audit, in a minute (DEMO_FLAGS=--all or --verbose)
	@$(BIN)/python -m sluicegate demo $(DEMO_FLAGS)

shop: $(DEV_STAMP) ## a LangChain support agent with a database and a mail server (SHOP_FLAGS=--decide-yourself)
	@PYTHONPATH=examples $(BIN)/python -m shop $(SHOP_FLAGS)

play: $(STAMP) ## the web UI with agents at work and requests that wait for you, until Ctrl-C
	$(BIN)/python -m sluicegate demo --play $(PLAY_FLAGS)

# Debian's own Chromium: the tests drive it, nothing else needs it. Its headless shell is optional, and faster.
browser: ## find Chromium for the tests of the web UI, or install it (as root, from Debian)
	@{ command -v chromium && command -v chromium-headless-shell; } >/dev/null || { test "$$(id -u)" = 0 && command -v apt-get >/dev/null && \
		{ apt-get update -qq && apt-get install -y -qq --no-install-recommends chromium chromium-headless-shell fonts-dejavu-core >/dev/null; }; } || \
		command -v chromium >/dev/null || { echo 'the tests of the web UI need chromium; install it: apt-get install chromium' >&2; exit 1; }

NODE_STAMP := tests/node/node_modules/.installed

.PHONY: sandbox
sandbox:
	@test "$$(uname)" != Linux || { command -v bwrap && command -v socat; } >/dev/null || \
		{ apt-get update -qq && apt-get install -y -qq --no-install-recommends bubblewrap socat >/dev/null; } || \
		{ echo 'the tests of the sandbox need two packages: apt-get install bubblewrap socat' >&2; exit 1; }

node: $(NODE_STAMP) sandbox ## install what the tests of the adapters need from npm (1.5 GB on disk)

$(NODE_STAMP): tests/node/package.json tests/node/package-lock.json
	@command -v npm >/dev/null || { echo 'the tests of the adapters need Node.js 20 or newer, with npm' >&2; exit 1; }
	@cd tests/node && npm ci --ignore-scripts --no-audit --no-fund --loglevel=error
	@touch $@

# Each process takes whole files, because the tests of a file share what they start. Tests of more than 20 s are listed.
TEST_PROCESSES := 2
TESTS := $(BIN)/python -m pytest --numprocesses=$(TEST_PROCESSES) --dist=loadfile --no-loadscope-reorder --durations=0 --durations-min=20

OWN_TARGETS := --ignore=tests/adapters --ignore=tests/web/browser --ignore=tests/infra/platform

test: $(DEV_STAMP) ## the quick tests; they need only Python (TEST_FLAGS="-k word" chooses some)
	$(TESTS) tests $(OWN_TARGETS) -m 'not system and not slow' $(TEST_FLAGS)

test-core: $(DEV_STAMP) ## those of them that need no Kafka
	$(TESTS) tests $(OWN_TARGETS) -m 'not system and not slow and not kafka' $(TEST_FLAGS)

test-smoke: $(DEV_STAMP) browser node ## each promise once on real components, and the long test files that have changed
	$(TESTS) tests --smoke $(TEST_FLAGS)

# The long tests often wait for a server, so a third process fills the gaps. The two lanes take about equally long.
test-all: $(DEV_STAMP) browser tools ## every test that is not in the campaign; CI runs this for a commit with the trailer `Tests: all`
	$(MAKE) --jobs=2 --keep-going --output-sync=target first-lane second-lane

.PHONY: first-lane second-lane
first-lane:
	$(MAKE) --jobs=1 --keep-going test-system test-adapters test-slow

second-lane:
	$(MAKE) --jobs=1 --keep-going test test-page test-platform TEST_PROCESSES=1

test-slow: $(DEV_STAMP) ## single parts against a real Kafka, ClickHouse or sandbox, and the exhaustive checks
	$(TESTS) tests $(OWN_TARGETS) -m 'slow and not system' $(TEST_FLAGS)

test-system: $(DEV_STAMP) ## whole tenants as processes: `up`, the demo, the documents' commands, crashes
	$(TESTS) tests $(OWN_TARGETS) -m system $(TEST_FLAGS)

test-adapters: $(DEV_STAMP) node ## the adapters, each with its real framework; needs Node.js
	$(TESTS) tests/adapters $(TEST_FLAGS)

coverage: $(DEV_STAMP) ## the lines that neither `make test` nor `make test-slow` runs, also in build/coverage
	$(TESTS) tests $(OWN_TARGETS) -m 'not system' --cov --cov-report=term --cov-report=html:build/coverage $(TEST_FLAGS)

# One process: all files share one browser and one `make play`.
test-page: $(DEV_STAMP) browser ## the web UI in Chromium (SLUICEGATE_PICTURES=FOLDER keeps pictures of it)
	$(BIN)/python -m pytest --durations=0 --durations-min=20 tests/web/browser $(TEST_FLAGS)

TOOLS := $(VENV)/tools

tools: ## find or install the programs that test-platform needs

KEYCLOAK_VERSION := 26.4.7
KEYCLOAK_SHA256 := aca60ab72ae4d67adc6b8fe7fca5e08d16a6bb5e4a4f2ebb54050e3f5503fd2b
KEYCLOAK := $(TOOLS)/keycloak
tools: $(KEYCLOAK)/.built-$(KEYCLOAK_VERSION)

# Downloads the Maven artifact $(1), whose SHA-256 is $(2), as the only file in the folder $(3).
define fetch_artifact
@command -v mvn >/dev/null || { echo '$(1) needs Maven and Java 17 or newer: apt-get install maven' >&2; exit 1; }
@rm -rf $(3) && mkdir -p $(3)
@mvn --quiet --batch-mode dependency:copy -DoutputDirectory=$(abspath $(3)) -Dartifact=$(1)
@cd $(3) && echo "$(2) " * | $(SHA256SUM) --check --quiet
endef

$(KEYCLOAK)/.built-$(KEYCLOAK_VERSION): | $(STAMP)
	$(call fetch_artifact,org.keycloak:keycloak-quarkus-dist:$(KEYCLOAK_VERSION):tar.gz,$(KEYCLOAK_SHA256),$(@D))
	@cd $(@D) && tar -xzf *.tar.gz --strip-components=1 && rm *.tar.gz
	@JAVA_OPTS_APPEND=-XX:TieredStopAtLevel=1 $(KEYCLOAK)/bin/kc.sh build --db=dev-mem >/dev/null
	@touch $@

APICURIO_SHA256 := be3a1b4358cf0e4a1b11a8a4dca04ea9c25f575fb70a9fc93d3f2df0f8fbbfd8
JDBC_SHA256 := 2f3a0ee866119948102008107af6a8f4301cacb132975d1a4441895ca62f5713
SLF4J_SHA256 := 7e1446499b359675d8aabe6af2de86b85e72ae8a2a932c0b40d0e5ba57097439
tools: $(TOOLS)/apicurio/.fetched $(TOOLS)/jdbc/.fetched go-examples containers

$(TOOLS)/apicurio/.fetched: | $(STAMP)
	$(call fetch_artifact,io.apicurio:apicurio-registry-app:2.3.1.Final:tar.gz:all,$(APICURIO_SHA256),$(@D))
	@cd $(@D) && tar -xzf *.tar.gz && rm *.tar.gz
	@touch $@

$(TOOLS)/jdbc/.fetched: | $(STAMP)
	$(call fetch_artifact,com.clickhouse:clickhouse-jdbc:0.11.2:jar:all,$(JDBC_SHA256),$(@D)/driver)
	$(call fetch_artifact,org.slf4j:slf4j-api:2.0.20,$(SLF4J_SHA256),$(@D)/slf4j)
	@touch $@

.PHONY: go-examples
go-examples: | $(STAMP)
	@cd examples/go && go build -o $(abspath $(TOOLS))/go-examples/ ./...

# Debian's own build. It is unpacked, not installed: installing would start it as a service.
tools: $(TOOLS)/promtool
$(TOOLS)/promtool: | $(STAMP)
	@mkdir -p $(TOOLS)/prometheus-deb
	@cd $(TOOLS) && if command -v prometheus >/dev/null && command -v promtool >/dev/null; then \
		ln -sf "$$(command -v prometheus)" "$$(command -v promtool)" .; else \
		(cd prometheus-deb && { apt-get download -qq prometheus || { apt-get update -qq && apt-get download -qq prometheus; }; } && \
		dpkg -x prometheus_*.deb . && rm prometheus_*.deb) && ln -sf prometheus-deb/usr/bin/prom* .; fi || \
		{ echo 'the tests of monitoring need `prometheus` and `promtool`; install them' >&2; exit 1; }

tools: $(TOOLS)/vault/bin/vault

$(TOOLS)/vault/bin/vault:
	@if command -v vault >/dev/null; then mkdir -p $(@D) && ln -sf "$$(command -v vault)" $@; else \
		micromamba create --quiet --yes --prefix $(abspath $(TOOLS))/vault -c conda-forge vault=1.21.4 || \
		{ echo 'the tests of the KMS need vault; install it, or micromamba' >&2; exit 1; }; fi

tools: $(TOOLS)/postgres/bin/postgres

# The newest of Debian's servers if one is installed, and otherwise that of conda-forge.
$(TOOLS)/postgres/bin/postgres:
	@mkdir -p $(TOOLS) && debian=$$(ls /usr/lib/postgresql/*/bin/postgres 2>/dev/null | sort -V | tail -1); \
		if test -n "$$debian"; then ln -sfn "$${debian%/bin/postgres}" $(TOOLS)/postgres; else \
		micromamba create --quiet --yes --prefix $(abspath $(TOOLS))/postgres -c conda-forge postgresql=17 || \
		{ echo 'the tests of the key replicas need PostgreSQL: apt-get install postgresql, or install micromamba' >&2; exit 1; }; fi

test-platform: $(DEV_STAMP) browser tools ## the tests with the programs that operators use
	$(TESTS) tests/infra/platform $(TEST_FLAGS)

tools: $(TOOLS)/helm/bin/helm $(TOOLS)/kubeconform $(TOOLS)/kubernetes.json

$(TOOLS)/helm/bin/helm: | $(STAMP)
	@micromamba create -q -y -p $(abspath $(TOOLS))/helm -c conda-forge kubernetes-helm=4.2.0 docker-compose=5.5.1 || \
		{ echo 'the tests of infra/deploy/ need micromamba, or links to helm and docker-compose in $(@D)' >&2; exit 1; }

$(TOOLS)/kubeconform: | $(STAMP)
	@GOBIN=$(abspath $(TOOLS)) go install github.com/yannh/kubeconform/cmd/kubeconform@v0.8.0

tools: $(TOOLS)/actionlint/bin/actionlint

$(TOOLS)/actionlint/bin/actionlint: | $(STAMP)
	@micromamba create -q -y -p $(abspath $(TOOLS))/actionlint -c conda-forge actionlint=1.7.12 || \
		{ echo 'the test of the GitHub workflow needs micromamba, or a link to actionlint in $(@D)' >&2; exit 1; }

# Kubernetes's own description of its objects, so that kubeconform downloads none.
KUBERNETES := k8s.io/kubernetes@v1.34.3
$(TOOLS)/kubernetes.json: | $(STAMP)
	@go mod download $(KUBERNETES) && mkdir -p $(@D) && install -m 644 "$$(go env GOMODCACHE)/$(KUBERNETES)/api/openapi-spec/swagger.json" $@

check: $(DEV_STAMP) ## lint, format, conventions, layers, types, and that an editor resolves every import
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/python scripts/check_conventions.py
	$(BIN)/lint-imports --no-cache --no-logo
	$(BIN)/mypy
	$(BIN)/python scripts/check_imports.py

docs: $(DEV_STAMP) ## the documents and the API reference as a site in build/site; a warning is an error
	$(BIN)/python scripts/collect_pages.py build/pages
	$(BIN)/python scripts/collect_examples.py build/examples
	$(BIN)/mypy build/examples
	$(BIN)/zensical build --strict --clean

.PHONY: reference
reference: $(STAMP) ## generate the reference of commands, settings, policy keys and events from the code
	$(BIN)/python scripts/generate_reference.py

bench: $(DEV_STAMP) $(if $(filter scanners,$(BENCH)),scanner-models) ## the figures of docs/reference/benchmarks.md; BENCH="jobs gate" measures only these; those on recorded work take TRACES=FOLDER
	$(BIN)/python -m tests.bench.main $(BENCH) $(if $(TRACES),--traces $(TRACES))

.PHONY: faketime failures power-losses
faketime:
	@ls /usr/lib/*/faketime/libfaketimeMT.so.1 >/dev/null 2>&1 && command -v ip >/dev/null || \
		{ apt-get update -qq && apt-get install -y -qq --no-install-recommends libfaketime iproute2 >/dev/null; } || \
		{ echo 'the campaign of failures needs two packages: apt-get install libfaketime iproute2' >&2; exit 1; }

failures: $(DEV_STAMP) faketime $(TOOLS)/postgres/bin/postgres ## 30 failures of brokers, key services and PostgreSQL under load, as root (FAILURES="--rounds 2 hang" chooses)
	$(BIN)/python tests/support/crashes/failure_rounds.py $(FAILURES)
	$(if $(FAILURES),,$(BIN)/python -m pytest --campaign tests/processors/test_projector_group.py)
	$(if $(FAILURES),,$(BIN)/python tests/support/crashes/power_rounds.py)

power-losses: $(DEV_STAMP) ## only the 100 power losses of `make failures`; needs a C compiler (FAILURES="--rounds 4" chooses)
	$(BIN)/python tests/support/crashes/power_rounds.py $(FAILURES)

CONTAINER_TESTS := tests/infra/test_containers.py
HAS_DOCKER = $(shell docker info >/dev/null 2>&1 && echo yes)
WITH_CONTAINERS = $(if $(HAS_DOCKER),,tests/support/podman_stand_ins.sh $(TOOLS)/podman)
PODMAN_PACKAGES := podman buildah runc netavark aardvark-dns iptables iproute2 catatonit debootstrap

.PHONY: containers
containers:
	@test -n '$(HAS_DOCKER)' || dpkg -s $(PODMAN_PACKAGES) >/dev/null 2>&1 || \
		{ apt-get update -qq && apt-get install -y -qq --no-install-recommends $(PODMAN_PACKAGES) >/dev/null; } || \
		{ echo 'the test of the image needs Docker, or root and: apt-get install $(PODMAN_PACKAGES)' >&2; exit 1; }

.PHONY: small-model
small-model: $(TOOLS)/llama/bin/llama-server $(TOOLS)/small.gguf

$(TOOLS)/llama/bin/llama-server: | $(STAMP)
	@if command -v llama-server >/dev/null; then mkdir -p $(@D) && ln -sf "$$(command -v llama-server)" $@; else \
		micromamba create -q -y -p $(abspath $(TOOLS))/llama -c conda-forge 'llama.cpp=9222=cpu*' || \
		{ echo 'the test with a real model needs llama.cpp; install it, or micromamba' >&2; exit 1; }; fi

$(TOOLS)/small.gguf $(TOOLS)/promises.gguf: | $(STAMP)
	@mkdir -p $(@D) && $(BIN)/uv run --quiet --python $(BIN)/python --script scripts/fetch_small_model.py $@

.PHONY: scanner-models
scanner-models: $(TOOLS)/ollama/bin/ollama $(TOOLS)/promises.gguf $(TOOLS)/presidio/.installed $(TOOLS)/spacy-model/.installed

# Not llama.cpp as above: conda-forge builds it without AVX, so it is several times slower with this larger model.
$(TOOLS)/ollama/bin/ollama: | $(STAMP)
	@micromamba create -q -y -p $(abspath $(TOOLS))/ollama -c conda-forge 'ollama=0.24.0=cpu*' || \
		{ echo 'the tests of the scanner of promises need micromamba, or a link to ollama in $(@D)' >&2; exit 1; }

# Only the packages that .venv lacks. The tests append this folder and the next one to their import path.
$(TOOLS)/presidio/.installed: requirements.lock | $(DEV_STAMP)
	@rm -rf $(@D) && mkdir -p $(@D) && $(DEV_PACKAGES) > $(@D)/present.txt
	@$(DEV_PACKAGES) --extra presidio | grep -vxFf $(@D)/present.txt > $(@D)/needed.txt
	@$(UV) --compile-bytecode --target $(@D) --require-hashes -r $(@D)/needed.txt --constraints requirements.lock
	@touch $@

$(TOOLS)/spacy-model/.installed: | $(STAMP)
	@micromamba create -q -y --no-deps -p $(abspath $(@D)) -c conda-forge spacy-model-en_core_web_lg=3.8.0 || \
		{ echo 'the tests of Presidio need micromamba, to fetch the model of spaCy' >&2; exit 1; }
	@touch $@

# Each of these needs both cores: beside another test, it falls behind its own load, or its queries time out.
ALONE_TESTS := tests/infra/test_failures.py tests/processors/test_flood_kafka.py tests/processors/test_crash_kafka.py \
	tests/processors/clickhouse/test_long_history.py tests/scanners/test_real_scanners.py tests/web/browser

.PHONY: campaign-parallel campaign-alone campaign-containers
campaign: ## every test in its long form: crashes, floods, mutants, the whole demo (some hours)
	$(MAKE) --keep-going campaign-parallel campaign-alone campaign-containers

campaign-parallel: $(DEV_STAMP) faketime browser tools small-model
	$(TESTS) tests --campaign $(addprefix --ignore=,$(CONTAINER_TESTS) $(ALONE_TESTS)) $(TEST_FLAGS)

campaign-alone: $(DEV_STAMP) faketime browser scanner-models $(TOOLS)/postgres/bin/postgres
	$(BIN)/python -m pytest --campaign $(ALONE_TESTS)

campaign-containers: $(DEV_STAMP) tools
	$(WITH_CONTAINERS) $(BIN)/python -m pytest --campaign $(CONTAINER_TESTS)

.PHONY: opentofu release released-schemas
tools: node opentofu

opentofu:
	@test -x $(TOOLS)/opentofu/bin/tofu || micromamba create -q -y -p $(abspath $(TOOLS))/opentofu -c conda-forge opentofu=1.11.5 || \
		{ echo 'the test of the Terraform plan needs OpenTofu; install micromamba, or link $(TOOLS)/opentofu/bin/tofu' >&2; exit 1; }

VERSION := $(shell sed -n 's/^version = "\(.*\)"/\1/p' pyproject.toml)
DIST ?= dist/$(VERSION)
BUILT := build/release
# Not in .venv: it brings nineteen packages, and jsonschema would load several of them in every test.
SBOM := $(BIN)/uv tool run --quiet --python $(BIN)/python --from cyclonedx-bom==9.0.0 cyclonedx-py

released-schemas: $(DEV_STAMP) ## record the schemas and the test logs of this version, before it is released
	$(BIN)/python -m sluicegate.schemas.export --release
	$(BIN)/python tests/support/releases/released_logs.py record tests/corpus/released/$(VERSION)

# From the last commit, so that no stray file is shipped. The SBOM describes the wheel as installed with the lock.
release: $(DEV_STAMP) ## wheel, source archive, SBOM, AsyncAPI and checksums of the last commit, in dist; publishes nothing
	@git diff --quiet HEAD || echo 'warning: changes that are not committed are left out' >&2
	rm -rf $(BUILT) && mkdir -p $(BUILT)/source $(DIST)
	git archive HEAD | tar -x -C $(BUILT)/source
	SOURCE_DATE_EPOCH=$$(git log -1 --format=%ct) $(BIN)/python -m build --quiet --no-isolation -o $(BUILT)/out $(BUILT)/source
	$(BIN)/uv venv --quiet --python $(BIN)/python $(BUILT)/venv
	$(BIN)/uv pip install --quiet --python $(BUILT)/venv --no-deps --no-index --no-cache --find-links $(BUILT)/out sluicegate
	cd $(BUILT)/source && $(abspath $(BIN))/uv pip install --quiet --python ../venv -r pyproject.toml --extra all -c requirements.lock
	$(BUILT)/venv/bin/python -P -m sluicegate.schemas.export --release
	@test -n '$(findstring .dev,$(VERSION))' || \
		diff -rq $(BUILT)/venv/lib/*/site-packages/sluicegate/schemas/released $(BUILT)/source/schemas/released || \
		{ echo 'the schemas of $(VERSION) are not recorded; run `make released-schemas` and commit' >&2; exit 1; }
	cd $(BUILT) && env -i venv/bin/sluicegate kafka asyncapi --json > out/sluicegate-$(VERSION).asyncapi.json
	$(SBOM) environment $(BUILT)/venv --pyproject $(BUILT)/source/pyproject.toml --output-reproducible \
		-o $(BUILT)/out/sluicegate-$(VERSION).cdx.json
	cd $(BUILT)/out && $(SHA256SUM) sluicegate* > SHA256SUMS
	cp $(BUILT)/out/* $(DIST) && rm -rf $(BUILT)

LOCKED := clickhouse embedded engine kafka kms model postgres presidio web

lock: ## compile requirements.lock from pyproject.toml again (LOCK_FLAGS=--upgrade raises versions)
	@test -x $(BIN)/uv || $(MAKE) install
	$(BIN)/uv pip compile pyproject.toml $(LOCKED:%=--extra %) --group dev --universal --python-version 3.11 --generate-hashes \
		--no-header --no-emit-index-url --no-emit-find-links --quiet $(LOCK_FLAGS) --output-file requirements.lock
