"""The settings of one tenant on one machine: addresses, folders and limits.

Each setting is taken from the first of these sources that has it:

1. An argument, such as `Settings(tenant="acme")`.
2. An environment variable, such as `SLUICEGATE_TENANT=acme`.
3. A line such as `tenant: acme` in the file that `SLUICEGATE_CONFIG` names, by default `sluicegate.yaml` in the
   working folder.

Importing this module loads neither Kafka nor ClickHouse, so that offline commands start quickly.
"""

from __future__ import annotations

import json
import os
import re
import shlex
from contextlib import suppress
from itertools import permutations
from pathlib import Path
from typing import Annotated, Any, Final, Literal

from pydantic import Field, ValidationError, ValidationInfo, field_validator
from pydantic_settings import BaseSettings, NoDecode, PydanticBaseSettingsSource, SettingsConfigDict

from sluicegate.files.faults import find_nearest, suggest
from sluicegate.files.local_paths import to_local_path
from sluicegate.files.reading import read_source
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.streams.contract.step_settings import StepSettings
from sluicegate.streams.contract.topics import DEFAULT_POOL, DEFAULT_TENANT, TOPICS
from sluicegate.streams.keys.enrolment import Enrolment, is_private_mode
from sluicegate.text.urls import mask_url

CONFIG_FILE: Final = "sluicegate.yaml"
CONFIG_VARIABLE: Final = "SLUICEGATE_CONFIG"
PREFIX: Final = "SLUICEGATE_"
TENANT_CHARS_MAX: Final = 20
"""The name of a changelog topic repeats the tenant for each input, and Kafka allows 249 characters."""
CONTENT_DAYS_MIN: Final = 7
DEVELOPER_FILE: Final = "dev/developer"
"""The file in the run folder that marks a tenant of `sluicegate dev`."""
PARKED_FOR_EACH_JOB: Final = 4
"""How many worker messages output review can buffer for each open job.

After a crash, output review may read a worker's messages before their grant. Messages beyond the limit are refused and
lost, so the limit leaves room for a start, heartbeats and an output.
"""
_WORD: Final = re.compile(r"[a-z0-9][a-z0-9_-]*")
_SERVICE_URL: Final = r"^(https://[^\s/]+:[0-9]{1,5})?$"
_SERVICE_URLS: Final = r"^(https://[^\s/,]+:[0-9]{1,5}(,https://[^\s/,]+:[0-9]{1,5})*)?$"
_PATH_SETTINGS: Final = (
    *("run_dir", "policies", "logins_file", "archive_dir", "notify_file", "ssl_ca_location"),
    *("web_tls_cert", "web_tls_key", "api_tls_cert", "api_tls_key"),
)
RESERVED: Final = frozenset(
    {spec.name.split(".")[0] for spec in TOPICS}
    | {role for spec in TOPICS for role in spec.writers | spec.readers}
    | {"admin", "broker", "controller"}
)
"""Names that no tenant may have, because topics, groups and logins of the default tenant begin with them."""


class Settings(BaseSettings):
    """All settings, from keywords, variables `SLUICEGATE_NAME` and the file `sluicegate.yaml`, in this order.

    `docs/reference/settings.md` lists each one with its unit and default.

    Raises:
        BadInput: A name is unknown, a value is out of range, or a file cannot be read.

    Example:
        ```python
        settings = Settings(tenant="acme", run_dir=Path("/var/lib/sluicegate"))
        ```
    """

    model_config = SettingsConfigDict(env_prefix=PREFIX, extra="forbid", frozen=True, validate_default=True)

    tenant: str = DEFAULT_TENANT
    """The name of the tenant (one installation of Sluicegate).

    It prefixes all Kafka topics, groups and logins, unless it is `default`.
    """
    run_dir: Path = Path(".sluicegate")
    """The run folder, which holds passwords, keys, logs, state, and the data of the embedded Kafka and ClickHouse."""
    policies: Path = Path("policies")
    """The policy folder. A folder that you later pass to `sluicegate up --policies` takes precedence."""
    enrolment: Enrolment | None = Field(default=None, exclude=True)
    """The role, login and keys of an enrolled host. `sluicegate enrol` writes this setting; do not edit it."""

    bootstrap: str = ""
    """The addresses of your Kafka brokers, as `host:port,host:port`. If empty, Sluicegate starts an embedded broker."""
    security_protocol: Literal["SASL_PLAINTEXT", "SASL_SSL"] = "SASL_PLAINTEXT"
    """The protocol for connections to Kafka. Use `SASL_SSL` for a broker on another machine."""
    sasl_mechanism: Literal["SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN"] = "SCRAM-SHA-256"
    """The SASL mechanism with which to log in to Kafka."""
    ssl_ca_location: str = ""
    """A file with the CA certificates to trust with `SASL_SSL`. If empty, the system's certificates are used."""
    logins_file: Path | None = None
    """The JSON file with Kafka logins and passwords, which other users must not be able to read.

    The default is `logins.json` in `run_dir`.
    """
    partitions: int = Field(default=3, ge=1, le=1_000)
    """The number of partitions of each partitioned Kafka topic. You cannot change it once the topics exist.

    On your own Kafka, `sluicegate init` chooses a larger number for a new tenant, and records it in `run_dir`.
    """
    replication: int = Field(default=-1, ge=-1, le=10)
    """The number of replicas of each Kafka topic.

    With 3 or more, two replicas must be in sync. -1 uses your Kafka's default.
    """
    pools: Annotated[tuple[str, ...], NoDecode] = (DEFAULT_POOL,)
    """The names of the worker pools, separated by commas.

    Each pool has its own Kafka login and its own Kafka topic of grants.
    """
    sealing: Literal["none", "AES-256-GCM"] = "AES-256-GCM"
    """How payloads and outputs are encrypted in the log.

    With `none`, anybody who can read the Kafka topics can read them.
    """
    registry_url: str = Field(default="", repr=False)
    """The URL of a Confluent-compatible schema registry. If empty, Sluicegate uses its built-in schemas."""

    clickhouse_dsn: str = Field(default="", repr=False)
    """The URL of your ClickHouse server. If empty, Sluicegate uses an embedded ClickHouse."""
    clickhouse_cluster: str = Field(default="", pattern=r"^[A-Za-z0-9_-]*$")
    """The name of a ClickHouse cluster with one shard, whose servers all keep the tables.

    Leave it empty for a single server.
    """
    clickhouse_retention_days: int = Field(default=0, ge=0, le=10_000)
    """Days for which ClickHouse keeps rows. 0 keeps them forever. The log in Kafka is not affected."""
    content_retention_days: int = Field(default=0, ge=0, le=10_000)
    """Days after which payloads and outputs are erased; either 0 or at least 7.

    With 0, raw outputs are kept for 30 days, and other content until you erase it.
    """
    archive_dir: Path | None = None
    """The folder of the archive, which keeps records after Kafka deletes them.

    The default is `archive` in `run_dir`.
    """
    archive_every_sec: int = Field(default=86_400, ge=0, le=259_200)
    """Seconds between two runs in which the projector archives the Kafka topics whose records expire.

    0 turns these runs off.
    """
    witness_url: str = Field(default="", repr=False, pattern=r"^(https?://\S+)?$")
    """A URL outside your control to which the projector posts the log's signed checkpoints.

    If empty, none are posted.
    """
    keys_host: str = ""
    """The address on which the key service listens for other hosts, with TLS. If empty, it serves only this machine."""
    keys_port: int = Field(default=0, ge=0, le=65_535)
    """The port of the key service. 0 picks a free port, which is reused at later starts if `keys_host` is set."""
    keys_url: str = Field(default="", pattern=_SERVICE_URLS)
    """The URL of the key service, as `https://host:port`, or the URLs of its replicas, separated by commas.

    If empty, the key service of `run_dir` is used.
    """
    keys_dsn: str = Field(default="", repr=False)
    """The PostgreSQL database that holds the key store, as `postgresql://user:password@host:port/database`.

    Replicas of the key service share it. If empty, the key store is the file `keystore.db` in `run_dir`.
    """
    keys_kms: str = Field(default="", pattern=r"^(aws:\S+|vault:\S+/[^\s/]+)?$")
    """The KMS key that encrypts the key store, as `aws:KEY` or `vault:MOUNT/KEY`.

    If empty, the key store is left as it is.
    """
    audit_host: str = ""
    """The address on which the projector answers audit queries from other hosts, with TLS.

    If empty, it serves only this machine.
    """
    audit_url: str = Field(default="", pattern=_SERVICE_URL)
    """The URL to send audit queries to, as `https://host:port`. If empty, the projector of `run_dir` is used."""
    audit_port: int = Field(default=0, ge=0, le=65_535)
    """The port for audit queries over HTTP. 0 picks a free port and reuses it at later starts."""
    web_host: str = "127.0.0.1"
    """The address on which the web UI listens.

    Any address other than loopback needs `web_tls_cert` and `web_tls_key`, or an https `web_url`.
    """
    web_port: int = Field(default=0, ge=0, le=65_535)
    """The port of the web UI. 0 picks a free port and reuses it at later starts."""
    web_indexes_jobs: bool = True
    """Whether the web UI reads every job, to show lists and statistics of jobs.

    Turn this off only if the web UI cannot keep up with the tenant. It then shows requests, and one job at a time.
    """
    web_retention_days: int = Field(default=90, ge=31, le=10_000)
    """Days for which the web UI lists a job after the job has ended.

    You can still open an older job by its id, from ClickHouse.
    """
    web_tls_cert: Path | None = None
    """A PEM file with the web UI's certificate chain."""
    web_tls_key: Path | None = None
    """A PEM file with the private key for `web_tls_cert`."""
    api_host: str = "127.0.0.1"
    """The address on which the agent API listens.

    Any address other than loopback needs `api_tls_cert` and `api_tls_key`.
    """
    api_port: int = Field(default=0, ge=0, le=65_535)
    """The port of the agent API. 0 picks a free port and reuses it at later starts."""
    api_url: str = Field(default="", pattern=r"^(https://[^\s/]+(/\S*)?)?$")
    """The URL at which agents reach an agent API on another host. Commands that issue a token print this URL."""
    api_tls_cert: Path | None = None
    """A PEM file with the agent API's certificate chain."""
    api_tls_key: Path | None = None
    """A PEM file with the private key for `api_tls_cert`."""
    metrics_host: str = Field(default="127.0.0.1", min_length=1)
    """The address on which a process serves health checks and metrics, without a login.

    Use `0.0.0.0` in a container.
    """
    metrics_port: int = Field(default=0, ge=0, le=65_000)
    """The port for health checks and metrics.

    Under `sluicegate up`, each service adds a fixed offset. With 0, a service picks a free port and a worker opens
    none.
    """

    notify_file: Path | None = None
    """The file that configures notifications. The default is `notify.yaml` in `run_dir`, if that file exists."""
    web_url: str = Field(default="", pattern=r"^(https?://[^\s/]+(/\S*)?)?$")
    """The URL at which browsers reach the web UI. Logins and the links in notifications use it."""

    control_age_ms_max: int = Field(default=500, ge=100, le=8_000)
    """A process decides or starts a job only if it has checked for new pauses and policies within this many
    milliseconds.
    """
    commit_interval_ms: int = Field(default=50, ge=1, le=5_000)
    """The longest time between two Kafka transactions of a busy stream processor, in milliseconds.

    An idle processor commits at once.
    """
    standby_state: bool = True
    """Whether each instance of a stream processor keeps a copy of the other instances' state, so that it can take over
    at once. An instance of the agent API keeps a copy of one other instance's index. A projector keeps a copy of the
    whole Merkle tree and its index.
    """
    handlers_max: int = Field(default=8, ge=1, le=1_000)
    """The number of jobs that one worker runs at the same time."""

    request_timeout_sec: int = Field(default=3_600, ge=1)
    """Seconds for which an approval request stays open, unless its rule sets `timeout_sec`."""
    audit_epoch_sec: int = Field(default=86_400, ge=60)
    """Seconds for which one secret key draws the audit samples.

    The key is then published, so that anybody can check the draws.
    """
    idempotency_window_sec: int = Field(default=2_592_000, ge=172_800)
    """Seconds for which the id of a finished job or workflow run is remembered.

    Submitting the same id within this time runs nothing again.
    """
    start_within_sec: int = Field(default=300, ge=1)
    """Seconds within which a worker must start a job after the gate has granted it."""
    attempt_lease_sec: int = Field(default=30, ge=3)
    """Seconds without a heartbeat from the worker after which a running job counts as lost."""
    attempts_max: int = Field(default=3, ge=1, le=100)
    """The number of attempts that the gate grants to a job automatically.

    If the worker is lost after that, a person can approve more attempts.
    """
    unmatched_wait_sec: int = Field(default=30, ge=1)
    """Seconds for which output review keeps a worker's message while it waits for the matching grant.

    The message is then refused.
    """
    payload_bytes_max: int = Field(default=262_144, ge=1, le=524_288)
    """The largest payload that a job may have, in bytes."""
    intents_per_min_max: int = Field(default=6_000, ge=1)
    """The number of jobs that one agent may submit per minute."""
    in_flight_max: int = Field(default=1_000, ge=1)
    """The number of jobs that one agent may have open at the same time."""
    open_requests_max: int = Field(default=200, ge=1)
    """The number of approval requests that one agent may have open at the same time.

    At the limit, a new job is refused only if it needs another request.
    """
    topics_per_day_max: int = Field(default=500, ge=1, le=10_000)
    """The number of different job topics that one agent may use per day (UTC)."""
    agent_bytes_per_sec_max: int = Field(default=500_000, ge=1_000)
    """The Kafka quota for writes by one agent or web UI, in bytes per second."""
    service_bytes_per_sec_max: int = Field(default=25_000_000, ge=1_000)
    """The Kafka quota for writes by each of the tenant's other logins, in bytes per second and broker."""
    read_bytes_per_sec_max: int = Field(default=100_000_000, ge=1_000)
    """The Kafka quota for reads by each of the tenant's logins, in bytes per second and broker."""
    broker_time_percent_max: int = Field(default=200, ge=1)
    """The Kafka quota for the time that a broker spends on each of the tenant's logins, in percent of one thread."""

    def __init__(self, **values: Any) -> None:
        _reject_removed_variables()
        try:
            super().__init__(**values)
        except ValidationError as error:
            raise BadInput(_explain_errors(error)) from None

    @field_validator("tenant")
    @classmethod
    def _tenant(cls, value: str) -> str:
        if len(value) > TENANT_CHARS_MAX or not _WORD.fullmatch(value):
            raise ValueError(f"use at most {TENANT_CHARS_MAX} of a-z, 0-9, `_`, `-`")
        if value in RESERVED or f"_{value}".endswith("_raw"):  # the names of tenants' databases with events end so
            raise ValueError("this name is reserved; choose another")
        return value

    @field_validator("bootstrap", "keys_url", "audit_url", "api_url", "web_url")
    @classmethod
    def _refuse_login(cls, value: str) -> str:
        if mask_url(value) != value:
            raise ValueError("this address is shown to others, so remove the login from it")
        return value

    @field_validator(*_PATH_SETTINGS, mode="before")
    @classmethod
    def _local_path(cls, value: Any, info: ValidationInfo) -> Any:
        if value == "":  # as a path, an empty variable would mean the working folder
            return cls.model_fields[info.field_name or ""].default
        return to_local_path(value) if isinstance(value, str | Path) else value

    @field_validator("replication")
    @classmethod
    def _replication(cls, value: int) -> int:
        if value == 0:
            raise ValueError("use at least 1, or -1 for your Kafka's default")
        return value

    @field_validator("content_retention_days")
    @classmethod
    def _content_retention(cls, value: int) -> int:
        if 0 < value < CONTENT_DAYS_MIN:
            raise ValueError(
                f"use 0, or at least {CONTENT_DAYS_MIN}, so that raw outputs are archived before Kafka deletes them"
            )
        return value

    @field_validator("pools", mode="before")
    @classmethod
    def _pools(cls, value: Any) -> Any:
        return tuple(value.split(",")) if isinstance(value, str) else value

    @field_validator("pools")
    @classmethod
    def _pool_names(cls, value: tuple[str, ...]) -> tuple[str, ...]:
        for pool in value:
            if not _WORD.fullmatch(pool):
                raise ValueError(f"pool `{pool}` is not a valid name; use a-z, 0-9, `_`, `-`")
        return tuple(dict.fromkeys((*value, DEFAULT_POOL)))

    @classmethod
    def settings_customise_sources(
        cls,
        settings_cls: type[BaseSettings],
        init_settings: PydanticBaseSettingsSource,
        env_settings: PydanticBaseSettingsSource,
        dotenv_settings: PydanticBaseSettingsSource,
        file_secret_settings: PydanticBaseSettingsSource,
    ) -> tuple[PydanticBaseSettingsSource, ...]:
        """Arguments, environment, file, and what `init` has recorded; no `.env`, no folder of secrets."""
        return init_settings, env_settings, _FileSource(settings_cls), _RecordedSource(settings_cls)

    @property
    def is_auditor(self) -> bool:
        """Whether this host is enrolled as an auditor, who has no secret but a login that reads."""
        return self.enrolment is not None and self.enrolment.role == "auditor"

    @property
    def logins_path(self) -> Path:
        """The file of logins and passwords."""
        return self.logins_file or self.run_dir / "logins.json"

    @property
    def archive_path(self) -> Path:
        """The folder of this tenant's archive."""
        return (self.archive_dir or self.run_dir / "archive") / self.tenant

    @property
    def secret_paths(self) -> tuple[Path, ...]:
        """The folders and files that hold the secrets of this host."""
        return (self.run_dir, self.logins_path, *([self.enrolment.path] if self.enrolment else []))

    def refuse_if_enrolled(self, work: str) -> None:
        """Raises BadInput on an enrolled host, for work that needs the tenant's own keys."""
        if self.enrolment is not None:
            raise BadInput(f"{self.enrolment}, which cannot {work}; do that on the host that enrolled it")

    def instance(self, default: str) -> str:
        """Return the default instance name of a process. Two processes of one kind with one name fence each other."""
        return default if self.enrolment is None else self.enrolment.name

    @property
    def endpoint_path(self) -> Path:
        """File in which the embedded broker writes its address."""
        return self.run_dir / "kafka" / "endpoint"

    @property
    def embedded(self) -> bool:
        """Whether Sluicegate starts its own broker."""
        return not self.bootstrap

    @property
    def starts_clickhouse_on_demand(self) -> bool:
        """Whether ClickHouse runs only while it is needed: if it is embedded, and nobody monitors its lag."""
        return not self.clickhouse_dsn and not self.metrics_port

    @property
    def servers(self) -> str:
        """Kafka's servers. Raises Unavailable when the embedded broker was never started in this run folder."""
        self.check_format()
        if self.bootstrap:
            return self.bootstrap
        try:
            return self.endpoint_path.read_text().strip()
        except OSError:
            raise Unavailable(
                f"no Kafka was started in `{self.run_dir}`; run `sluicegate up` first, or set `bootstrap`"
            ) from None

    def check_combinations(self) -> None:
        """Check that no setting is without effect, because of another one or because its variable is misspelt.

        Only commands that start something call this, so that such a mistake cannot prevent an emergency stop.

        Raises:
            BadInput: A setting needs another one, or an environment variable has almost the name of a setting.
        """
        _check_variable_names()
        own_kafka = not self.embedded, "your own Kafka in `bootstrap`"
        requirements = {
            "security_protocol": own_kafka,
            "sasl_mechanism": own_kafka,
            "replication": (not self.embedded or self.replication == 1, "several brokers in `bootstrap`"),
            "ssl_ca_location": (self.security_protocol == "SASL_SSL", "`security_protocol: SASL_SSL`"),
            "clickhouse_cluster": (bool(self.clickhouse_dsn), "your own ClickHouse in `clickhouse_dsn`"),
            "content_retention_days": (self.sealing != "none", "`sealing`, since only encrypted content can be erased"),
        }
        for service in ("web", "api"):
            for name, other in permutations((f"{service}_tls_cert", f"{service}_tls_key")):
                requirements[name] = (getattr(self, other) is not None, f"`{other}`")
        for name, (is_met, requirement) in requirements.items():
            if not is_met and getattr(self, name) != type(self).model_fields[name].default:
                raise BadInput(f"setting `{name}` needs {requirement}; set that too, or remove `{name}`")

    def check_format(self) -> None:
        """Raises BadInput if the run folder or the enrolment belongs to a log that this version cannot read."""
        from sluicegate.streams.contract.log_format import check_file_format, check_folder_format, check_keys_format

        with suppress(PermissionError):  # a process cannot change a run folder that it may not read
            check_folder_format(self.endpoint_path.parent)
            # With a company's Kafka, only the keys are here, and most logins may not read the stamp in the log.
            check_keys_format(self.run_dir)
        if self.enrolment is not None:
            subject = f"the log of the enrolment `{self.enrolment.path}`"
            check_file_format(self.enrolment.log_format.encode(), subject, "enrol this host in a new tenant")

    def list_run_dir_spellings(self) -> tuple[str, ...]:
        """The paths by which a command can name the run folder: as it is configured, without links, and from `~`."""
        paths = [Path(os.path.abspath(self.run_dir)), self.run_dir.resolve()]  # noqa: PTH100  # it keeps links
        home = os.path.expanduser("~")  # noqa: PTH111  # `Path.home` raises for a user without a home
        # The gate recognises the usual home folders by itself.
        is_usual = home in ("/", "/root") or Path(home).parent in (Path("/home"), Path("/Users"))
        from_home = [f"~/{path.relative_to(home)}" for path in paths if not is_usual and path.is_relative_to(home)]
        return tuple(dict.fromkeys([*map(str, paths), *from_home]))

    def step_settings(self) -> StepSettings:
        """The settings that decisions depend on, as they are recorded with the policy's activation."""
        values = {
            name: getattr(self, name) for name in StepSettings.__struct_fields__ if name in type(self).model_fields
        }
        parked_max = PARKED_FOR_EACH_JOB * self.in_flight_max
        return StepSettings(**values, parked_max=parked_max, developer=self.read_developer())

    def read_developer(self) -> str:
        """Return the person for whom `sluicegate dev` has created this tenant; empty for any other tenant."""
        try:
            return (self.run_dir / DEVELOPER_FILE).read_text().strip()
        except (FileNotFoundError, NotADirectoryError):
            return ""


def _check_variable_names() -> None:
    """Raise BadInput for a misspelt variable. Other unknown ones pass, because clients and Kubernetes set some."""
    for variable, value in os.environ.items():
        name = variable.removeprefix(PREFIX).lower()
        if not variable.startswith(PREFIX) or name in Settings.model_fields or value.startswith("tcp://"):
            continue
        if meant := find_nearest(name, Settings.model_fields, cutoff=0.85):
            raise BadInput(f"the variable `{variable}` is not a setting; did you mean `{PREFIX}{meant.upper()}`?")


def find_run_dir() -> Path:
    """Return the run folder, even if another setting has a wrong value. Raises BadInput if the file cannot be read."""
    configured = os.environ.get(f"{PREFIX}RUN_DIR") or _FileSource(Settings)(check_names=False).get("run_dir")
    return _to_run_dir(configured)


def _to_run_dir(configured: object) -> Path:
    """Return the run folder for a value that has not been validated."""
    path = str(configured or Settings.model_fields["run_dir"].default)
    with suppress(ValueError):  # the validation reports it
        path = to_local_path(path)
    return Path(path)


def settings_to_env(settings: Settings) -> dict[str, str]:
    """The settings as environment variables."""
    variables: dict[str, str] = {}
    for name, value in settings.model_dump(mode="json").items():
        if value is not None:
            text = ",".join(value) if isinstance(value, list) else value
            variables[f"{PREFIX}{name.upper()}"] = text if isinstance(text, str) else json.dumps(text)
    return variables


class _FileSource(PydanticBaseSettingsSource):
    """The YAML file. The default file may be missing; one that `SLUICEGATE_CONFIG` names may not."""

    def get_field_value(self, field: Any, field_name: str) -> tuple[Any, str, bool]:
        return None, field_name, False

    def __call__(self, *, check_names: bool = True) -> dict[str, Any]:
        configured = os.environ.get(CONFIG_VARIABLE, "")
        path = Path(configured or CONFIG_FILE)
        if not configured and not path.exists():
            return {}
        try:
            content = path.read_bytes()
        except OSError as error:
            raise BadInput(f"settings file `{path}` cannot be read ({error.strerror})") from None
        # An enrolment holds keys, and a URL may hold a password. Error messages must not quote either.
        may_hold_secrets = b"enrolment" in content or b"://" in content
        source = read_source(str(path), content, may_be_empty=True, secret=may_hold_secrets)
        values: Any = source.root.to_plain() if source.root is not None else {}
        for name in values:
            if check_names and name not in Settings.model_fields:
                source.add_fault(
                    (name,), f"unknown setting `{name}`", suggest(name, Settings.model_fields), at_key=True
                )
        if source.faults:
            raise BadInput("\n".join([str(fault) for fault in source.faults]))
        if isinstance(values.get("enrolment"), dict):
            if not is_private_mode(path.stat().st_mode):
                raise BadInput(
                    f"`{path}` holds secrets and can be read by other users; run `chmod 600 {shlex.quote(str(path))}`"
                )
            values["enrolment"]["path"] = path.absolute()
        return dict(values)


def get_partitions_path(run_dir: Path, tenant: str) -> Path:
    """Return the file in which `sluicegate init` records the number of partitions that it has chosen for a tenant."""
    return run_dir / f"{tenant}.partitions"


class _RecordedSource(PydanticBaseSettingsSource):
    """The number of partitions in the run folder. It comes last, because the other sources say where that folder is."""

    def get_field_value(self, field: Any, field_name: str) -> tuple[Any, str, bool]:
        return None, field_name, False

    def __call__(self) -> dict[str, Any]:
        run_dir = _to_run_dir(self.current_state.get("run_dir"))
        path = get_partitions_path(run_dir, str(self.current_state.get("tenant") or DEFAULT_TENANT))
        try:
            text = path.read_text("utf-8").strip()
        except (OSError, ValueError):  # If the default is wrong then, the comparison with Kafka's topics reports it.
            return {}
        if "partitions" not in self.current_state and not text.isdecimal():
            raise BadInput(f"`{path}` is damaged; write the number of partitions of the topic `job.decisions` into it")
        return {"partitions": text}


def _explain_errors(error: ValidationError) -> str:
    lines = []
    for fault in error.errors(include_url=False):
        name = ".".join(str(part) for part in fault["loc"])
        if fault["loc"][:1] == ("enrolment",):  # its values are secret
            lines.append(f"`{name}` is missing or damaged; copy the file of `sluicegate enrol` again")
            continue
        if fault["type"] == "extra_forbidden":
            lines.append(f"unknown setting `{name}`; {suggest(name, Settings.model_fields)}")
            continue
        message = fault["msg"].removeprefix("Value error, ")
        lines.append(
            f"setting `{name}` cannot be `{mask_url(str(fault['input']))}`: {message[:1].lower()}{message[1:]}"
        )
    return "; ".join(lines)


def _reject_removed_variables() -> None:
    """Raise BadInput if a setting of the agent API is given only in a variable that no longer exists.

    Unknown variables are normally ignored. Ignoring `SLUICEGATE_DOOR_TLS_CERT` would start the agent API without the
    certificate that the operator has configured.
    """
    for suffix in ("HOST", "PORT", "URL", "TLS_CERT", "TLS_KEY"):
        removed, current = f"{PREFIX}DOOR_{suffix}", f"{PREFIX}API_{suffix}"
        if os.environ.get(removed) and current not in os.environ:
            raise BadInput(f"the variable `{removed}` no longer exists; rename it to `{current}`")
