"""Compare copies with the log before a process uses them, and pause the tenant if the log has lost records.

Suppose that the gate's state has applied its changelog up to offset 90, and Kafka comes back with only 70 offsets:

    the gate finds that its copy is ahead, and writes the command `records_lost`, which pauses everything
    the gate keeps its copy as evidence, and builds a new one from the log
    a second gate starts an hour later, when the changelog has 95 offsets again
    its copy is older than the command, so it is kept as evidence too, and the tenant is not paused again

Retention and compaction never lower the end of a partition, and a copy has only records that Kafka had confirmed. So
neither of them causes an alarm, and nor does a crash.
"""

from __future__ import annotations

import logging
import threading
import time
import uuid
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import closing
from typing import TYPE_CHECKING, Final, NamedTuple

from confluent_kafka import OFFSET_END, TopicPartition

from sluicegate.files.atomic import make_folder, write_atomically
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadInput, LoginRefused, Unavailable
from sluicegate.schemas.events import Command
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import COMMANDS, to_kafka_name
from sluicegate.streams.control.checkpoint import CheckpointedFold, compute_fingerprint
from sluicegate.streams.control.members import LOSS_REPORTERS
from sluicegate.streams.control.scopes import EVERYTHING, Loss, format_job_scope
from sluicegate.streams.kafka.client import (
    BrokerErrors,
    NotPermitted,
    Publisher,
    create_consumer,
    fetch_records,
    retry_metadata_call,
)
from sluicegate.streams.keys.folder import OVERSIGHT, load_service_signer
from sluicegate.streams.keys.identity import strip_member
from sluicegate.streams.log.reading import check_not_renumbered
from sluicegate.streams.losses.copies import Copy, find_copies
from sluicegate.streams.losses.evidence import get_evidence_folder, keep_evidence
from sluicegate.streams.losses.lost_grants import STATE_PREFIX, LostJob
from sluicegate.streams.losses.offset_file import Ends
from sluicegate.text.formatting import format_time
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

log = logging.getLogger(__name__)

CONFIRM_SEC: Final = 1.0
"""A loss must show twice, this far apart, because a leader that has just been replaced can report an old end."""
RETRY_SEC: Final = 10.0
JOBS_PER_REPORT: Final = 500
"""So many names of the greatest length still fit into one record."""
HOW_TO_CONTINUE: Final = (
    "check the jobs that may have run, repeat any lost pauses, revocations and policy changes, and then run "
    "`sluicegate control resume everything`; see docs/operations/lost-records.md"
)


class UnreportedLoss(Unavailable):
    """The log has lost records, and this host cannot pause the tenant."""


class Finding(NamedTuple):
    """A copy that is ahead of the log, and a message that says where."""

    copy: Copy
    text: str


def describe_loss(loss: Loss) -> str:
    """Return the message for a tenant that is paused because of this loss."""
    reason = f" ({escape_line(loss.reason, 400)})" if loss.reason else ""
    return f"the log has lost records, so everything has been paused since {format_time(loss.appended_at_ms)}{reason}"


def check_before_start(
    settings: Settings,
    login: str,
    instance: str,
    stop: threading.Event,
    states: Sequence[Copy] = (),
    list_jobs: Callable[[Loss], None] | None = None,
) -> bool:
    """Check the log for a starting service or worker, and set its outdated copies aside.

    ``states`` are the state stores of the service, if it is a step. If the log has ever lost records, ``list_jobs`` is
    called with the latest loss after the copies were set aside.

    If this host cannot report a loss that it has found, the call blocks until somebody else has, because a restart
    would not help. It returns False if ``stop`` is set meanwhile. Raises BadInput for a renumbered log, and Unavailable
    if Kafka does not answer.
    """
    lets_jobs_run = login in ("gate", "outputs") or login.startswith("worker.")
    if lets_jobs_run and not settings.embedded:  # `up` has checked the embedded Kafka
        check_not_renumbered(settings, login)
    own = [*states, *find_copies(settings, login, instance)]
    others = [copy for copy in find_copies(settings) if copy not in own] if lets_jobs_run else []
    ahead = find_ahead(settings, login, [*own, *others])
    if not (own or ahead or list_jobs):
        return True
    while True:
        try:
            loss = _ensure_reported(settings, login, ahead)
            break
        except UnreportedLoss as error:
            log.error("%s", error)  # noqa: TRY400  # its text says what to do
            if stop.wait(RETRY_SEC):
                return False
    if loss is not None:
        keep_evidence(settings, loss, _list_outdated(own, ahead, loss))
        if list_jobs is not None:
            list_jobs(loss)
        if not loss.is_resumed:
            log.error("%s; %s", describe_loss(loss), HOW_TO_CONTINUE)
    return True


def pause_if_ahead(settings: Settings, login: str, copies: Sequence[Copy]) -> None:
    """Report a loss if a copy is ahead of the log, and leave the copies in place. Raises as `check_before_start`."""
    if ahead := find_ahead(settings, login, copies):
        _ensure_reported(settings, login, ahead)


def find_loss_in(settings: Settings, login: str, copy: Copy) -> Loss | None:
    """Like `pause_if_ahead`, but also return the latest loss if the copy may contain lost records."""
    ahead = find_ahead(settings, login, [copy])
    loss = _ensure_reported(settings, login, ahead)
    return loss if loss is not None and _list_outdated([copy], ahead, loss) else None


def report_first_loss(settings: Settings, login: str, reason: str) -> None:
    """Report a loss unless the log records one, for evidence that stays ahead for good. Raises Unavailable."""
    _ensure_reported(settings, login, [Finding(Copy("", 0, {}), reason)])


def report_jobs(settings: Settings, login: str, loss: Loss, source: str, jobs: Iterable[LostJob]) -> None:
    """Record jobs that may have run in the log, so that no gate starts them again, and list them for the operator.

    The list is `jobs.SOURCE.txt` in the evidence folder. If it exists, nothing is done, and ``jobs`` is not consumed.
    Raises Unavailable or OSError.
    """
    file = get_evidence_folder(settings, loss) / f"jobs.{source}.txt"
    if file.exists():
        return
    states: dict[str, str] = {}
    lines: list[str] = []
    try:
        for job in jobs:
            states[format_job_scope(job.agent_id, job.job_id)] = job.state
    except Unavailable:
        raise
    except Exception:  # RocksDB raises plain exceptions, and damaged evidence must not cause a crash loop
        log.exception("the evidence for `%s` cannot be read", file)
        lines.append(f"(further jobs, because the evidence for {file.name} is damaged)\n")
    scopes, codec = sorted(states), Codec(get_registry(settings.registry_url))
    for start in range(0, len(scopes), JOBS_PER_REPORT):
        _send_report(settings, codec, login, "these jobs may have run", scopes[start : start + JOBS_PER_REPORT])
    lines += [f"{escape_line(scope.removeprefix('job:'), 600)}{STATE_PREFIX}{states[scope]})\n" for scope in scopes]
    make_folder(file.parent)
    write_atomically(file, "".join(lines).encode())
    log.error("the jobs that may have run are listed in `%s` (%d in all)", file, len(scopes))


def find_ahead(settings: Settings, login: str, copies: Sequence[Copy]) -> list[Finding]:
    """Return the copies that have seen a record which the log lacks, in a topic that the login may see."""
    findings = _compare(settings, login, copies)
    if findings:
        time.sleep(CONFIRM_SEC)
        findings = _compare(settings, login, [finding.copy for finding in findings])
    return findings


def _compare(settings: Settings, login: str, copies: Sequence[Copy]) -> list[Finding]:
    ends = _fetch_ends(settings, login, {place for copy in copies for place in copy.ends})
    positions = {
        (topic, 0, offset)
        for copy in copies
        for topic, (offset, _) in copy.fingerprints.items()
        if topic == COMMANDS and (to_kafka_name(settings.tenant, topic), 0) in ends
    }
    commands = dict(map(compute_fingerprint, fetch_records(settings, login, positions).values()))
    findings = []
    for copy in copies:
        short = [place for place, end in copy.ends.items() if end > ends.get(place, end)]
        offset, digest = copy.fingerprints.get(COMMANDS, (-1, b""))
        if short:
            topic, partition = place = short[0]
            seen = f"{copy.ends[place]} offsets of `{topic}/{partition}`"
            findings.append(Finding(copy, f"{copy.name} has seen {seen}, but Kafka has {ends[place]}"))
        elif commands.get(offset, digest) != digest:
            findings.append(Finding(copy, f"{copy.name} has seen another record at offset {offset} of `{COMMANDS}`"))
    return findings


def _fetch_ends(settings: Settings, login: str, places: Collection[tuple[str, int]]) -> Ends:
    """Fetch the ends of those partitions that the login may see. Open transactions count, as a crash leaves some."""
    if not places:
        return {}
    with closing(create_consumer(settings, login, BrokerErrors(login), isolation_level="read_uncommitted")) as consumer:

        def fetch(timeout_sec: float) -> list[TopicPartition]:
            topics = consumer.list_topics(timeout=timeout_sec).topics
            visible = [
                TopicPartition(topic, partition, OFFSET_END)  # as a timestamp, this asks for the end
                for topic, partition in places
                if topic in topics and partition in topics[topic].partitions
            ]
            return consumer.offsets_for_times(visible, timeout=timeout_sec) if visible else []

        found = retry_metadata_call(consumer, [to_kafka_name(settings.tenant, COMMANDS)], login, fetch)
    if any(end.error is not None or end.offset < 0 for end in found):
        raise Unavailable("Kafka does not say where the log ends; try again when all its partitions have a leader")
    return {(end.topic, end.partition): end.offset for end in found}


def _list_outdated(copies: Sequence[Copy], ahead: Sequence[Finding], loss: Loss) -> list[Copy]:
    known = [finding.copy for finding in ahead]
    return [copy for copy in copies if copy in known or copy.written_ms < loss.appended_at_ms]


def _ensure_reported(settings: Settings, login: str, ahead: Sequence[Finding]) -> Loss | None:
    """Return the latest loss in the log, after reporting a new one unless that loss explains all findings."""
    codec = Codec(get_registry(settings.registry_url))
    folding = CheckpointedFold(settings, login, codec)
    loss = folding.read_current(saves=not ahead).loss  # a checkpoint that is ahead must stay as evidence
    if loss is not None:
        ahead = [finding for finding in ahead if loss.is_resumed and finding.copy.written_ms > loss.appended_at_ms]
    if not ahead:
        return loss
    check_not_renumbered(settings, login)
    reason = ahead[0].text
    _send_report(settings, codec, login, reason)
    reported = folding.read_current(saves=False).loss
    if reported == loss:
        raise UnreportedLoss(
            f"the log has lost records ({reason}); this process cannot pause the tenant, and does no work until an "
            "operator has run `sluicegate control pause everything --lost-records`"
        )
    return reported


def _send_report(settings: Settings, codec: Codec, login: str, reason: str, jobs: Sequence[str] = ()) -> None:
    """Write `records_lost` if this host may. In the tenant's own run folder, oversight's key signs for any process."""
    reporter = OVERSIGHT if settings.enrolment is None else login
    if reporter not in LOSS_REPORTERS:
        return
    try:
        signer, command_id = load_service_signer(settings, reporter), f"command-{uuid.uuid4().hex}"
        by = strip_member(signer.key_id)
        command = Command(
            command_id=command_id, kind="records_lost", scope=EVERYTHING, reason=reason, by=by, jobs=list(jobs)
        )
        with closing(Publisher(settings, reporter)) as publisher:
            publisher.publish_signed(signer, codec, COMMANDS, EVERYTHING.encode(), command, command_id)
    except (BadInput, LoginRefused, NotPermitted) as error:
        log.warning("the loss cannot be reported: %s", error)
