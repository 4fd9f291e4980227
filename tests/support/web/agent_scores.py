"""Policies for agents' scores, and a follower that feeds the web UI's index from a tenant in memory."""

from __future__ import annotations

import random

from sluicegate.policies.trust.autonomy import TrustScore, get_counts
from sluicegate.policies.trust.level_distance import LevelDistance, compute_distance
from sluicegate.processors.gate.trust import Trust
from sluicegate.schemas.codec import get_decoder
from sluicegate.streams.contract.topics import APPLICATIONS
from sluicegate.web.index import agent_scores as standing
from sluicegate.web.index.projections import TOPICS
from sluicegate.web.index.store import Index
from tests.support.policies.autonomy import AUTONOMY
from tests.support.worlds.world import World, decoded

DRIFT = "{ drift: { usual_error_rate: 0.1, feared_error_rate: 0.4 } }"
EVIDENCE = "  evidence: { levels: [2], error_rate_ruled_out: 0.4, error_rate_expected: 0.05, confidence: 0.9 }\n"
RICH = AUTONOMY.replace("demotion_triggers: [", f"{EVIDENCE}demotion_triggers: [{DRIFT}, ")


class Follower:
    """An index that follows a world, with its topics in any order."""

    def __init__(self, index: Index) -> None:
        self.index, self._read, self._chance = index, dict.fromkeys(TOPICS, 0), random.Random(0)

    def follow(self, world: World) -> Index:
        for topic in self._chance.sample(TOPICS, len(TOPICS)):
            records = world.log.records(topic)
            self.index.apply(filter(None, (decoded(record.value) for record in records[self._read[topic] :])))
            self._read[topic] = len(records)
        return self.index

    def score(self, world: World, domain: str = "") -> TrustScore:
        assert world.policy.autonomy is not None
        level = standing.load_levels(self.follow(world), world.policy, ["deployer"])["deployer"][domain].level
        return standing.load_agent_score(
            self.index, world.policy.autonomy, "deployer", domain, level, world.log.clock_ms
        ).score

    def distance(self, world: World) -> LevelDistance:
        assert world.policy.autonomy is not None
        return compute_distance(world.policy.autonomy, self.score(world))

    def check(self, world: World) -> None:
        """Compare with the gate's own state. The gate drops old jobs at its next input, the web UI at once."""
        terms = world.policy.autonomy
        assert terms is not None
        (state,) = world.log.group(APPLICATIONS["gate"]).state.values()
        for name in (name for name in state if name.startswith("trust")):
            real, shown = get_decoder(Trust).decode(state[name]), self.score(world, name.partition("/")[2])
            terms.forget(real, world.log.clock_ms * 1000, terms.slice_micros)
            assert (get_counts(shown), shown.drift, shown.requested_level) == (
                get_counts(real),
                real.drift,
                real.requested_level,
            )
