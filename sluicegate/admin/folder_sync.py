"""Detect when publishing the policy folder would undo a change that was published in another way.

The active policy can also change in the web UI, by a rollback, or from another folder. As in version control, three
versions are therefore compared file by file: the folder, the active policy, and their *base*, which is the folder's
content when it was last published. For example:

    base    folder    active    publishing the folder
    A       B         A         loses nothing
    A       A         C         would undo C
    A       B         C         would undo C

`FolderSync.describe_loss` reports the last two cases, and the caller decides what to do. Nothing is merged
automatically, because the order of rules carries meaning.
"""

from __future__ import annotations

import copy
import shutil
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

from sluicegate.admin.active_policy import to_bundle, to_documents
from sluicegate.admin.folder_record import Documents, FolderRecord
from sluicegate.admin.observe_mode import find_observed_files
from sluicegate.admin.policy_folder import is_built_in, is_gone, is_policy_folder, resolve_policy_folder, write_texts
from sluicegate.admin.reporter import LOG_REPORTER
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.control.terms import PROPOSAL_MS_MAX
from sluicegate.streams.keys import folder as keys
from sluicegate.streams.keys.logins import OPERATOR

if TYPE_CHECKING:
    from sluicegate.policies.snapshot.load import Bundle
    from sluicegate.streams.control.state import ControlState, Proposal
    from sluicegate.streams.settings import Settings

Edit = Callable[[Documents], Documents]
"""One change to a policy. It returns new documents and leaves the given ones alone."""


def find_file(documents: Mapping[str, Any], stem: str) -> str:
    """The name of the file with this stem, whatever its suffix; a `.yaml` name if there is none."""
    return next((file for file in documents if Path(file).stem == stem), f"{stem}.yaml")


def add_public_keys(settings: Settings, written: Mapping[str, Any], *, make_keys: bool = False) -> Documents:
    """Return a copy with the public keys of people and models whose keys are here; ``make_keys`` creates others."""
    people_file = find_file(written, "reviewers")
    documents = {file: copy.deepcopy(body) if file == people_file else body for file, body in written.items()}
    for person in documents.get(people_file, {}).get("people", ()):
        has_key = (keys.get_keys_dir(settings) / f"person.{person['id']}.key").exists()
        if person.get("public_key") is None and (has_key or make_keys):
            person["public_key"] = keys.create_person_key(settings, person["id"])
        if make_keys and OPERATOR in person.get("roles", ()) and not keys.has_secret(settings, keys.ENROLLED_MARKER):
            keys.create_operator_key(settings, person["id"])  # signs their commands in the web UI
    for model in documents.get(people_file, {}).get("models", ()):
        has_key = (keys.get_keys_dir(settings) / f"model.{model['id']}.key").exists()
        if model.get("public_key") is None and (has_key or make_keys):
            model["public_key"] = keys.create_model_key(settings, model["id"])
    return documents


def get_pending_proposal(state: ControlState, now_ms: int) -> Proposal | None:
    """The proposal that can still be signed off. The state forgets an expired one only with the next command."""
    proposal = state.proposed
    return proposal if proposal is not None and now_ms - proposal.appended_at_ms <= PROPOSAL_MS_MAX else None


def list_differing_files(one: Mapping[str, Any], other: Mapping[str, Any]) -> list[str]:
    """The files whose content differs, or that only one side has."""
    return sorted(file for file in {*one, *other} if one.get(file) != other.get(file))


class FolderSync:
    """Compares a folder (``bundle``) with the active policy (``state``). Raises BadInput for an unreadable record.

    The compared versions are attributes: ``written`` is the folder's content, ``active`` the active policy,
    ``proposed`` a policy that waits for its sign-off, and ``base`` the folder's last published content. The last two
    may be None.
    """

    def __init__(self, settings: Settings, state: ControlState, folder: Path, bundle: Bundle) -> None:
        self.settings, self.state, self.folder = settings, state, folder
        self._bundle, self._digest = bundle, bundle.snapshot_digest
        self._record = record = FolderRecord.load(settings)
        # A key that was created in the meantime is not an edit, so it is added to every version that is compared.
        self.written = add_public_keys(settings, bundle.documents)
        self.active = add_public_keys(settings, to_documents(state.active)) if state.active else {}
        self.pending = get_pending_proposal(state, wall_clock.now_ms())
        self.proposed = add_public_keys(settings, to_documents(self.pending.snapshot)) if self.pending else None
        self.base = None if record.base is None else add_public_keys(settings, record.base)
        if self.base is None and self._digest in self.state.activated:
            self.base = record.base = self.written  # the record was lost, but this content is in the log
        self.has_own_policy = state.active is not None and state.active.digest not in record.built_in
        # If nothing was activated since the base was published, the base differs only because it is not active yet.
        self._log_changed = self.has_own_policy and self.active != self.base and record.history != list(state.activated)

    def list_overwritten_files(self) -> list[str]:
        """Return the files that have changed in the active policy since the base, and that differ from the folder's."""
        differing = list_differing_files(self.active, self.written) if self._log_changed else []
        return [file for file in differing if self.base is None or self.active.get(file) != self.base.get(file)]

    def list_unpublished_files(self, edit: Edit) -> list[str]:
        """Return the files of the folder that have unpublished changes besides ``edit``."""
        written = edit(self.written)
        changed = list_differing_files(written, edit(self.base or self.active))
        return [file for file in list_differing_files(written, edit(self.active)) if file in changed]

    def describe_loss(self) -> str | None:
        """Describe what publishing the folder would undo, as text that follows "publishing it"; None if nothing."""
        if self.has_own_policy and is_built_in(self.folder) and self.written != self.active:
            return "replaces your policy with a built-in one"
        if files := self.list_overwritten_files():
            return f"undoes changes that were published from elsewhere in {', '.join(files)}"
        if self.pending is not None and self.proposed not in (self.base, self.written):
            return f"discards the proposal {self.pending.snapshot.name}, which waits for its sign-off"
        return None

    def describe_step_back(self) -> str | None:
        """Describe how the folder is a step back from the active policy, as text that follows the folder's name.

        `git stash` or a checkout of another branch can restore an older folder, although nobody has decided to loosen
        the policy. A folder is a step back if it only observes what is now enforced, or if it is an earlier version
        that allows more than the active policy. Returns None for any other folder.
        """
        from sluicegate.policies.changes.difference import WIDER_PREFIX, diff_bundles

        if self.state.active is None or not self.has_own_policy:
            return None
        enforced = {Path(file).stem for file in self.active} - find_observed_files(self.active).keys()
        enforced |= {"bundle"} - find_observed_files(self.active).keys()  # a policy need not have that file
        if files := [file for stem, file in find_observed_files(self.written).items() if stem in enforced]:
            return f"only observes in {', '.join(files)}, where the active policy enforces"
        if self._digest in self.state.activated:
            changes = diff_bundles(to_bundle(self.state.active), self._bundle)
            if any(change.startswith(WIDER_PREFIX) for change in changes):
                return "is an earlier version of the policy, which allows more than the active one"
        return None

    def export_active(self) -> str:
        """Export the active policy into the run folder for a manual merge; return a sentence that says where."""
        from sluicegate.policies.authoring.export import export_document

        assert self.state.active is not None
        bundle, target = to_bundle(self.state.active), self.settings.run_dir / "active-policy"
        shutil.rmtree(target, ignore_errors=True)
        write_texts(target, {file: export_document(bundle, file) for file in bundle.documents})
        return f"the files of the active policy are in `{target}`, so that you can copy from them"

    def record_published(self, *, adopt: bool = False) -> None:
        """Record that the folder was published. It becomes the policy folder with ``adopt``, or if there is none."""
        record, current = self._record, resolve_policy_folder(self.settings)
        if is_built_in(self.folder) and self._digest not in record.built_in:
            record.built_in.append(self._digest)
        vacant = is_built_in(current) or is_gone(self.settings, current)
        if adopt or vacant or is_policy_folder(self.settings, self.folder):
            record.set_folder(self.settings, self.folder)
            record.base, record.history = self.written, list(self.state.activated)
        self._save()

    def record_kept(self) -> None:
        """Record that this is the policy folder, although it was not published."""
        if not is_built_in(self.folder):
            self._record.set_folder(self.settings, self.folder)
            self._save()

    def record_edit(self, edit: Edit, digest: str) -> None:
        """Record that ``edit`` was applied to the folder and the active policy, giving the snapshot ``digest``."""
        if not self.has_own_policy:
            self._record.built_in.append(digest)
        if self.base is not None and is_policy_folder(self.settings, self.folder):
            self._record.base = edit(self.base)
            self._record.history = None if self._log_changed else list(self.state.activated)
        self._save()

    def _save(self) -> None:
        try:
            self._record.save(self.settings)
        except OSError as error:  # the policy is published, so the command has not failed
            LOG_REPORTER.note(f"warning: the run folder cannot remember the policy folder: {error}")
