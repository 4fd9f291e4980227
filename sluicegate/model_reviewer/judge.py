"""Ask a model about one call, through Pydantic AI. This module needs no Kafka.

    judge = Judge(policy.desk.models["screener"], policy)
    answer, fingerprint = judge.answer("job.support.refund", {"total_usd": 140}, "Refund 14 USD")

The provider's address and API key come from its usual environment variables, such as `OPENAI_BASE_URL`.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final

from sluicegate.extras import format_missing_extra
from sluicegate.model_reviewer.prompt import (
    TEMPERATURE,
    TOKENS_MAX,
    CannotShow,
    Prompt,
    build_prompt,
    compute_fingerprint,
    parse_answer,
)
from sluicegate.outbound.libraries import create_model
from sluicegate.schemas.errors import BadInput

if TYPE_CHECKING:
    from pydantic_ai.messages import ModelResponse
    from pydantic_ai.models import Model
    from pydantic_ai.settings import ModelSettings

    from sluicegate.policies.documents.probes import ModelEntry
    from sluicegate.policies.snapshot.compile import CompiledPolicy
    from sluicegate.schemas.effects import Effect
    from sluicegate.schemas.records import Fact, ModelAnswer

log = logging.getLogger(__name__)

NO_ANSWER: Final[tuple[ModelAnswer, str]] = ("error", "")


class Judge:
    """One model under one policy. Thread-safe. Raises BadInput if the provider's package or API key is missing."""

    def __init__(self, entry: ModelEntry, policy: CompiledPolicy) -> None:
        self.entry, self._policy = entry, policy
        self._takes_temperature = _create_model(entry.model).system != "anthropic"  # its API has no such setting

    def answer(
        self,
        topic: str,
        payload: Any,
        user_request: str | None,
        effects: Iterable[Effect] = (),
        facts: Iterable[Fact] = (),
    ) -> tuple[ModelAnswer, str]:
        """Return the model's answer and its fingerprint within `timeout_sec`. ``payload`` is parsed JSON.

        Any failure is logged, and gives `NO_ANSWER`. A call that cannot be shown gives `unseen`: with `pass`, the
        model would get the credit for a probe that it has never seen.
        """
        try:
            prompt = build_prompt(self.entry, self._policy, topic, payload, user_request, effects, facts)
            response, has_temperature = asyncio.run(self._ask(prompt))
        except CannotShow as error:
            log.warning("the model `%s` is not asked: %s", self.entry.id, error)
            return "unseen", ""
        except TimeoutError:
            return self._fail(f"the provider has not answered within {self.entry.timeout_sec:g} s")
        except Exception as error:  # noqa: BLE001  # each provider has its own errors, whose texts may quote the call
            status = getattr(error, "status_code", None)
            cause = f"HTTP status {status}" if status else type(error.__cause__ or error).__name__
            return self._fail(f"{cause}; check the provider's address, the API key and the model's name")
        answer = parse_answer(response.text or "")
        if answer == "error" or response.tool_calls or response.finish_reason not in ("stop", None):
            return self._fail("its reply is not just APPROVE or PASS")
        return answer, compute_fingerprint(response.model_name or "", has_temperature=has_temperature)

    async def _ask(self, prompt: Prompt) -> tuple[ModelResponse, bool]:
        """Return the response, and whether the question had a temperature."""
        from pydantic_ai.direct import model_request
        from pydantic_ai.exceptions import ModelHTTPError
        from pydantic_ai.messages import ModelRequest, SystemPromptPart, UserPromptPart

        request = ModelRequest([SystemPromptPart(prompt.instructions), UserPromptPart(prompt.call)])
        # A client belongs to one event loop, so each question gets its own.
        async with _create_model(self.entry.model) as model, asyncio.timeout(self.entry.timeout_sec):
            settings: ModelSettings = {"max_tokens": TOKENS_MAX}
            if self._takes_temperature:
                exact: ModelSettings = {**settings, "temperature": TEMPERATURE}
                try:
                    return await model_request(model, [request], model_settings=exact, instrument=False), True
                except ModelHTTPError as error:
                    # An alias hides that a model refuses the setting, and gateways word that refusal differently.
                    if error.status_code not in (HTTPStatus.BAD_REQUEST, HTTPStatus.UNPROCESSABLE_ENTITY):
                        raise
            response = await model_request(model, [request], model_settings=settings, instrument=False)
            self._takes_temperature = False
            return response, False

    def _fail(self, reason: str) -> tuple[ModelAnswer, str]:
        log.warning("the model `%s` gives no answer: %s", self.entry.id, reason)
        return NO_ANSWER


def _create_model(name: str) -> Model:
    """Return a client for `provider:model`, without connecting. Raises BadInput."""
    try:
        model = create_model(name)
    except ImportError as error:
        raise BadInput(f"{format_missing_extra(name, 'model')} ({error})") from None
    except Exception as error:  # noqa: BLE001  # each provider has its own errors
        problem = str(error).partition(" or pass ")[0].rstrip(".")  # the rest is advice for programmers
        raise BadInput(f"`{name}` cannot be used: {problem}") from None
    client: Any = getattr(model, "client", None)
    if hasattr(client, "max_retries"):
        client.max_retries = 0  # after an error, a person gets the request at once
    return model
