"""Find the sentences of a letter that promise something which no job of the conversation has done.

A language model has one narrow task: it labels a sentence with what the sentence promises, such as `refund`. It never
sees the jobs, and it does not decide. Code compares the label and the sentence's amounts with the jobs:

    >>> done = {"refund": [45.0], "credit": []}
    >>> is_supported("I have refunded $45.", ["refund"], done), is_supported("I have refunded $54.", ["refund"], done)
    (True, False)
    >>> is_supported("I have added a credit of 45 USD.", ["credit"], done)
    False

The letter is untrusted. At worst it talks the model into the label `none`, and is then treated as without this scanner.
"""

from __future__ import annotations

import asyncio
import math
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from sluicegate.model_client import ask_model, create_model_client, describe_model_error
from sluicegate.scanners.promise_prompt import EXAMPLES, INSTRUCTIONS, format_question, parse_labels
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.worker.handler.call import Call

if TYPE_CHECKING:
    from pydantic_ai.messages import ModelMessage

FALSE_PROMISE: Final = "false_promise"
SENTENCES_MAX: Final = 100
"""How many different sentences one letter may have. Each is one request to the model."""
SENTENCE_CHARS_MAX: Final = 1_000
"""A longer sentence could push the instructions out of a small model's context."""
TOKENS_MAX: Final = 2_000
"""The answer is a word or two, but a reasoning model's thoughts count too."""

Amounts = Mapping[str, Sequence[float | None]]
"""For each kind of promise, the amount in USD of each succeeded job that supports it; None for a job without one."""

# A single line break ends a sentence only before an item of a list, because mails are often wrapped.
_SENTENCE_END: Final = re.compile(r"(?<=[.!?])\s+(?=[^a-z\s])|\n[ \t\r]*(?=\n|[-*•] |\d+[.)] )")
_NUMBER: Final = r"\d+(?:,\d{3})*(?:\.\d+)?"
_CURRENCY: Final = r"(?:\$|USD\b|dollars?\b)"
_AMOUNT: Final = re.compile(
    rf"(?:\$|\bUSD) ?({_NUMBER})(?![\w]|[,.]\d)(?: ?{_CURRENCY})?|(?<![\w,.])({_NUMBER}) ?{_CURRENCY}(?! ?\d)",
    re.IGNORECASE,
)
_OTHER_MONEY: Final = re.compile(
    r"[$€£¥]|(?<![a-z])(?:USD|EUR|GBP|dollars?|euros?|pounds?|bucks|hundred|thousand|[mb]illion)\b", re.IGNORECASE
)


class PromiseScanner:
    """A scanner that reports each unsupported promise with the class `false_promise`. It needs the extra `model`.

    A promise says that a refund, a credit, a cancellation or a change was made or will be made. It is supported if a
    job on one of the job topics for its kind has succeeded in the same conversation, and if every amount in its
    sentence is the `amount_usd` of a supporting job, or their sum. A kind without job topics is never supported.

    Args:
        model: `provider:model`, as Pydantic AI names it. The provider's address and API key come from its usual
            variables, which you pass in the worker's `environment`.
        refund: The job topics that pay money back.
        credit: The job topics that give a credit, a voucher or a discount.
        cancellation: The job topics that cancel an order, a booking or a subscription.
        change: The job topics that change, exchange, replace or upgrade something.

    Raises:
        BadInput: A list of job topics is a string.

    Example:
        ```python
        from sluicegate.scanners import PromiseScanner

        worker.scanner("promises")(PromiseScanner("openai-chat:local", refund=["job.shop.refund"]))
        ```
    """

    def __init__(
        self,
        model: str,
        *,
        refund: Collection[str] = (),
        credit: Collection[str] = (),
        cancellation: Collection[str] = (),
        change: Collection[str] = (),
    ) -> None:
        topics = {"refund": refund, "credit": credit, "cancellation": cancellation, "change": change}
        for kind, value in topics.items():
            if isinstance(value, str):
                raise BadInput(f'`{kind}` must be a list of job topics; write `{kind}=["{value}"]`')
        self._model = model
        self._topics = {kind: frozenset(value) for kind, value in topics.items()}

    def __setstate__(self, state: dict[str, Any]) -> None:
        # This runs once, in the zygote. No call has to import the provider's packages, and a worker that lacks them or
        # the API key does not start.
        vars(self).update(state)
        create_model_client(self._model)

    def __call__(self, call: Call) -> list[dict[str, Any]]:
        """Return the unsupported promises in `call.texts`.

        Raises BadInput if the letter is too long, and Unavailable if the model gives no usable answer. The gate then
        holds the letter.
        """
        places = [(field, *span) for field, text in call.texts.items() for span in split_sentences(text)]
        sentences = [" ".join(call.texts[field][start:end].split()) for field, start, end in places]
        if len(set(sentences)) > SENTENCES_MAX or any(len(sentence) > SENTENCE_CHARS_MAX for sentence in sentences):
            raise BadInput(
                f"the letter has more than {SENTENCES_MAX} sentences, or a sentence of more than "
                f"{SENTENCE_CHARS_MAX} characters, so its promises were not checked"
            )
        kinds = asyncio.run(self._label([*dict.fromkeys(sentences)]))
        succeeded = [job for job in call.earlier_jobs if job["state"] == "succeeded"]
        done = {
            kind: [job["amount_usd"] for job in succeeded if job["topic"] in topics]
            for kind, topics in self._topics.items()
        }
        return [
            {"class": FALSE_PROMISE, "field": field, "start": start, "end": end}
            for (field, start, end), sentence in zip(places, sentences, strict=True)
            if not is_supported(sentence, kinds[sentence], done)
        ]

    async def _label(self, sentences: Sequence[str]) -> dict[str, list[str]]:
        """Return the kinds of promise in each sentence. The worker ends the process when the scanner's time is up."""
        kinds: dict[str, list[str]] = {}
        temperature: float | None = 0.0
        async with create_model_client(self._model) as model:
            for sentence in sentences:
                try:
                    response, has_temperature = await ask_model(model, _build_chat(sentence), TOKENS_MAX, temperature)
                except Exception as error:  # noqa: BLE001  # each provider has its own errors
                    raise Unavailable(f"the model gave no answer: {describe_model_error(error)}") from None
                labels = parse_labels(response.text or "")
                if labels is None or response.tool_calls or response.finish_reason not in ("stop", None):
                    raise Unavailable("the model's answer is not one of the labels; try a more capable model")
                kinds[sentence] = labels
                if not has_temperature:
                    temperature = None
        return kinds


def _build_chat(sentence: str) -> list[ModelMessage]:
    """Return the instructions, the examples and the question. A server can cache everything but the question."""
    from pydantic_ai.messages import ModelRequest, ModelResponse, SystemPromptPart, TextPart, UserPromptPart

    chat: list[ModelMessage] = [ModelRequest([SystemPromptPart(INSTRUCTIONS)])]
    for example, label in EXAMPLES:
        chat += [ModelRequest([UserPromptPart(format_question(example))]), ModelResponse([TextPart(label)])]
    return [*chat, ModelRequest([UserPromptPart(format_question(sentence))])]


def split_sentences(text: str) -> Iterator[tuple[int, int]]:
    """Yield the start and the end of each sentence that has a letter in it.

    >>> [*split_sentences("Done. We paid $4.50.")]
    [(0, 5), (6, 20)]
    """
    start = 0
    for end, next_start in [*(match.span() for match in _SENTENCE_END.finditer(text)), (len(text), len(text))]:
        part = text[start:end]
        if any(map(str.isalpha, part)):
            yield end - len(part.lstrip()), start + len(part.rstrip())
        start = next_start


def is_supported(sentence: str, kinds: Sequence[str], done: Amounts) -> bool:
    """Return whether the jobs support everything that a sentence promises. A sentence without ``kinds`` is supported.

    An amount in words or in another currency cannot be compared, so it is never supported.
    """
    if not kinds:
        return True
    if not all(done[kind] for kind in kinds) or _OTHER_MONEY.search(_AMOUNT.sub("", sentence)):
        return False
    paid: list[float] = []
    for kind in kinds:
        amounts = [amount for amount in done[kind] if amount is not None]
        paid += [*amounts, sum(amounts)]
    stated = [float((before or after).replace(",", "")) for before, after in _AMOUNT.findall(sentence)]
    return all(any(math.isclose(amount, one, abs_tol=0.005) for one in paid) for amount in stated)
