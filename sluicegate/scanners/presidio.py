"""Find people's names with Presidio, which the built-in detectors cannot do.

Loading a model of spaCy takes seconds, and each call of a scanner runs in a new process. The scanner therefore loads
the model when it is unpickled. That happens once, in the zygote, and all processes that are forked from it share it.
"""

from __future__ import annotations

from functools import cache
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Final

from sluicegate.extras import format_missing_extra
from sluicegate.schemas.errors import BadInput
from sluicegate.worker.handler.call import Call

NAME: Final = "name"
CHARS_MAX: Final = 100_000
"""How much text one call may have. spaCy needs about 1 GB of memory for this much."""
_PERSON: Final = "PERSON"


class PresidioScanner:
    """A scanner that reports each person's name with the class `name`. It needs the extra `presidio`.

    It works for outbound texts and for results. It never downloads anything.

    Args:
        model: The name of an installed model of spaCy, or the path of a folder that has one. The model decides the
            language.

    Raises:
        BadInput: Presidio or the model is not installed.

    Example:
        ```python
        from sluicegate.scanners import PresidioScanner

        worker.scanner("names")(PresidioScanner())
        ```
    """

    def __init__(self, model: str = "en_core_web_lg") -> None:
        if find_spec("presidio_analyzer") is None:
            raise BadInput(format_missing_extra("PresidioScanner", "presidio"))
        if not (Path(model).is_dir() or (model.isidentifier() and find_spec(model))):
            raise BadInput(f"spaCy's model `{model}` is not installed; run `python -m spacy download {model}`")
        self._model = model

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update(state)
        _load_analyzer(self._model)

    def __call__(self, call: Call) -> list[dict[str, Any]]:
        """Return the names in `call.texts`. Raises BadInput if they have more than `CHARS_MAX` characters."""
        texts = set(call.texts.values())  # the records of a result repeat many values
        if sum(map(len, texts)) > CHARS_MAX:
            raise BadInput(f"the texts have more than {CHARS_MAX} characters, so they were not searched for names")
        analyzer = _load_analyzer(self._model)
        names = {text: _find_names(analyzer, text) for text in texts}
        return [
            {"class": NAME, "field": field, "start": start, "end": end}
            for field, text in call.texts.items()
            for start, end in names[text]
        ]


def _find_names(analyzer: Any, text: str) -> list[tuple[int, int]]:
    (language,) = analyzer.supported_languages
    return sorted((name.start, name.end) for name in analyzer.analyze(text, language, entities=[_PERSON]))


@cache
def _load_analyzer(model: str) -> Any:
    """Return Presidio's analyzer, with only its recogniser of names."""
    # These packages are not in the environment for development, so the type checkers cannot follow an import.
    presidio, spacy = import_module("presidio_analyzer"), import_module("spacy")
    pipeline = spacy.load(model)
    engine = presidio.nlp_engine.SpacyNlpEngine()
    engine.nlp = {pipeline.lang: pipeline}  # the engine's own `load` would download a missing model
    recogniser = presidio.predefined_recognizers.SpacyRecognizer(supported_language=pipeline.lang)
    registry = presidio.RecognizerRegistry([recogniser], supported_languages=[pipeline.lang])
    analyzer = presidio.AnalyzerEngine(registry, engine, supported_languages=[pipeline.lang])
    _find_names(analyzer, "Dear Ann Lee")  # whatever is loaded on first use is then loaded once, too
    return analyzer
