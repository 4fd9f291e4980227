"""Read the descriptions of a model's fields from the docstrings below the fields.

Pydantic can do this with `use_attribute_docstrings`, but it would parse the source of every model at import, which
slows down every command. Only `sluicegate policy schema` and the generator of the reference pages need the texts.
"""

from __future__ import annotations

import ast
import inspect
from functools import cache
from itertools import pairwise
from typing import Any, get_args

from pydantic import BaseModel


def read_descriptions(model: type[BaseModel]) -> dict[str, str]:
    """Return the description of each field, by the key that files use. A field without a docstring gets ""."""
    texts: dict[str, str] = {}
    for base in reversed(model.__mro__):
        if base.__module__.startswith("sluicegate."):
            texts |= _read_module(inspect.getmodule(base)).get(base.__name__, {})
    return {field.alias or name: texts.get(name, "") for name, field in model.model_fields.items()}


def find_models(annotation: Any) -> list[type[BaseModel]]:
    """Return the models that a type annotation names, without the models in their fields."""
    if isinstance(annotation, type) and issubclass(annotation, BaseModel):
        return [annotation]
    return [model for part in get_args(annotation) for model in find_models(part)]


def collect_descriptions(*roots: type[BaseModel]) -> dict[str, dict[str, str]]:
    """Return the descriptions of these models and of all models inside them, by the name of the model."""
    descriptions: dict[str, dict[str, str]] = {}
    remaining = list(roots)
    while remaining:
        model = remaining.pop()
        if model.__name__ not in descriptions:
            descriptions[model.__name__] = read_descriptions(model)
            remaining += [inner for field in model.model_fields.values() for inner in find_models(field.annotation)]
    return descriptions


@cache
def _read_module(module: Any) -> dict[str, dict[str, str]]:
    """Return the docstrings of the fields of each class in a module."""
    return {
        node.name: {
            ast.unparse(field.target): " ".join(str(text.value.value).split())
            for field, text in pairwise(node.body)
            if isinstance(field, ast.AnnAssign) and isinstance(text, ast.Expr) and isinstance(text.value, ast.Constant)
        }
        for node in ast.parse(inspect.getsource(module)).body
        if isinstance(node, ast.ClassDef)
    }
