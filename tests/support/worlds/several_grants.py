"""Jobs whose policy changes on their way, so that they have several approvals or several grants."""

from __future__ import annotations

from tests.support.worlds.world import World, policy_files


def _build_files(terms: str) -> dict[str, str]:
    return policy_files(**{"safety-policy.yaml": f"rules: [{{ id: pay, match: {{ topics: ['*'] }}, {terms} }}]"})


def build_several_grants() -> World:
    """Return a world with these jobs.

    lost      was allowed and lost its worker; people then approved it under a stricter policy
    lapsed    was allowed but never started; people then approved it under a stricter policy
    both      was approved by Ken, and after a change of the rule by Mia
    timeout   was approved by Ken, and after a change of the rule by a timeout
    freed     was approved by Ken after the rule that asked was removed
    """
    world = World(_build_files("decision: allow"))
    for job_id in ("lost", "lapsed"):
        world.submit(job_id, "job.pay.out")
    world.start(world.grants("lost")[0])
    world.activate(_build_files("decision: require_approval"))
    world.advance(world.state().settings.attempt_lease_sec + 1)
    world.lapse(world.grants("lapsed")[0])
    for job_id in ("lost", "lost", "lapsed"):
        world.decide(job_id, "approve")
    for job_id in ("both", "timeout", "freed"):
        world.submit(job_id, "job.pay.out")
    world.activate(_build_files("decision: require_approval, tier: low, on_timeout: approve, timeout_sec: 10"))
    for job_id, person in (("both", "ken"), ("both", "mia"), ("timeout", "ken")):
        world.decide(job_id, "approve", person)
    world.advance(11)
    world.activate(_build_files("decision: allow, reason: again"))
    world.decide("freed", "approve")
    return world
