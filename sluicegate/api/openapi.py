"""Build the agent API's OpenAPI 3.1 document from its operations and models. Pure.

An operation's docstring becomes its text in the document: the first paragraph is the summary, and the rest is the
description.

FastAPI could generate such a document, but the agent API does not use it. The token must be checked before a body is
read, and a body must be parsed as strictly as the gate parses it.
"""

from __future__ import annotations

import inspect
from collections.abc import Sequence
from http import HTTPStatus
from typing import Any, Final

from pydantic import BaseModel
from pydantic.json_schema import models_json_schema

from sluicegate.api.models import JOB_ID, JobStatus
from sluicegate.api.operations import Operation
from sluicegate.streams.process.problems import CODES, MEDIA_TYPE, Problem

DESCRIPTION: Final = """\
Sluicegate stands between an AI agent and what it can change. The agent submits each action as a *job*. Policy allows
it, denies it, or asks a person. The output is reviewed before the model reads it.

1. `POST /v1/jobs` with a `topic`, a `payload` and your own `job_id`.
2. While the answer is 202, send the same request again, now or days later, to any agent API.
3. If `state` is `permitted`, run the action yourself and `POST /v1/jobs/{job_id}/output`.
4. Once `done` is true, give the model `output` if there is one, else `message`.

A denial is an outcome with status 200, not an error. After 429, 503 or a lost connection, repeat the request with the
same `job_id` and `claim`: no job runs twice, while it is open and for the idempotency window after its end (30 days
unless the operator has set `idempotency_window_sec`). Later the same `job_id` is a new job. Run nothing without
`permitted`.
"""
_SCHEMAS: Final = "#/components/schemas/{model}"
_RETRY: Final = {"Retry-After": {"description": "Seconds until you should ask again.", "schema": {"type": "integer"}}}
_LOCATION: Final = {"Location": {"description": "The path of the job.", "schema": {"type": "string"}}}


def build_document(operations: Sequence[Operation]) -> dict[str, Any]:
    """Build the OpenAPI document for these operations."""
    bodies = [operation.request_model for operation in operations if operation.method == "POST"]
    models: list[type[BaseModel]] = [*bodies, *(operation.response_model for operation in operations), Problem]
    _, schemas = models_json_schema([(model, "validation") for model in models], ref_template=_SCHEMAS)
    paths: dict[str, dict[str, Any]] = {}
    for operation in operations:
        paths.setdefault(operation.path, {})[operation.method.lower()] = _describe_operation(operation)
    token = "The `SLUICEGATE_TOKEN` that `sluicegate agents add NAME` or `sluicegate agents token NAME` prints."
    return {
        "openapi": "3.1.0",
        "info": {"title": "Sluicegate: the agent API", "version": "1", "description": DESCRIPTION},
        "security": [{"token": []}],
        "paths": paths,
        "components": {
            "schemas": schemas["$defs"],
            "responses": {str(status): _describe_error(status) for status in CODES},
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer", "description": token}},
        },
    }


def _describe_operation(operation: Operation) -> dict[str, Any]:
    summary, _, description = (inspect.getdoc(operation.run) or "").partition("\n\n")
    responses: dict[str, Any] = {"200": {"description": "The answer.", **_describe_content(operation.response_model)}}
    if operation.response_model is JobStatus:
        responses["200"]["description"] = "The job has ended, or it is your turn: see `state`."
        responses["202"] = {
            "description": "Not yet: ask again.",
            "headers": _RETRY | _LOCATION,
            **_describe_content(JobStatus),
        }
    spec: dict[str, Any] = {
        "operationId": operation.run.__name__,
        "summary": summary,
        "description": description or summary,
        "parameters": [],
        "responses": responses | {str(status): {"$ref": f"#/components/responses/{status}"} for status in CODES},
    }
    if "{job_id}" in operation.path:
        schema = {"type": "string", "pattern": JOB_ID, "description": "The id of one of your jobs."}
        spec["parameters"].append({"name": "job_id", "in": "path", "required": True, "schema": schema})
    if operation.method == "POST":
        is_required = any(field.is_required() for field in operation.request_model.model_fields.values())
        return spec | {"requestBody": {"required": is_required, **_describe_content(operation.request_model)}}
    for name, schema in operation.request_model.model_json_schema()["properties"].items():
        spec["parameters"].append({"name": name, "in": "query", "schema": schema})
    return spec


def _describe_error(status: int) -> dict[str, Any]:
    codes = ", ".join(f"`{code}`" for code in CODES[status].split())
    spec = {"description": f"{HTTPStatus(status).phrase}: {codes}.", **_describe_content(Problem, MEDIA_TYPE)}
    return spec | {"headers": _RETRY} if status in (429, 503) else spec


def _describe_content(model: type[BaseModel], media_type: str = "application/json") -> dict[str, Any]:
    return {"content": {media_type: {"schema": {"$ref": _SCHEMAS.format(model=model.__name__)}}}}
