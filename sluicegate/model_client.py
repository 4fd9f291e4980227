"""Ask a language model through Pydantic AI, for the model that reviews first and for the scanner of promises.

The provider's address and API key come from its usual environment variables, such as `OPENAI_BASE_URL`.
"""

from __future__ import annotations

from collections.abc import Sequence
from http import HTTPStatus
from typing import TYPE_CHECKING, Any

from sluicegate.extras import format_missing_extra
from sluicegate.outbound.libraries import create_model
from sluicegate.schemas.errors import BadInput

if TYPE_CHECKING:
    from pydantic_ai.messages import ModelMessage, ModelResponse
    from pydantic_ai.models import Model
    from pydantic_ai.settings import ModelSettings


def create_model_client(name: str) -> Model:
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


async def ask_model(
    model: Model, messages: Sequence[ModelMessage], tokens_max: int, temperature: float | None
) -> tuple[ModelResponse, bool]:
    """Return the response, and whether the question had the temperature. Raises the provider's errors.

    If the provider refuses the temperature, the question is repeated without it.
    """
    from pydantic_ai.direct import model_request
    from pydantic_ai.exceptions import ModelHTTPError

    settings: ModelSettings = {"max_tokens": tokens_max}
    if temperature is not None and model.system != "anthropic":  # its API has no such setting
        exact: ModelSettings = {**settings, "temperature": temperature}
        try:
            return await model_request(model, messages, model_settings=exact, instrument=False), True
        except ModelHTTPError as error:
            # An alias hides that a model refuses the setting, and gateways word that refusal differently.
            if error.status_code not in (HTTPStatus.BAD_REQUEST, HTTPStatus.UNPROCESSABLE_ENTITY):
                raise
    return await model_request(model, messages, model_settings=settings, instrument=False), False


def describe_model_error(error: Exception) -> str:
    """Describe a failed request without the provider's own text, which may quote the question."""
    status = getattr(error, "status_code", None)
    cause = f"HTTP status {status}" if status else type(error.__cause__ or error).__name__
    return f"{cause}; check the provider's address, the API key and the model's name"
