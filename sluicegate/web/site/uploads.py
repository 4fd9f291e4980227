"""Reads a form with files (`multipart/form-data`), in memory."""

from __future__ import annotations

from python_multipart.multipart import Field, File, create_form_parser


def parse_multipart(content_type: str, body: bytes, parts_max: int) -> tuple[dict[str, list[str]], dict[str, bytes]]:
    """Return the fields by name and the files by file name; both empty for another type. Raises ValueError."""
    fields: dict[str, list[str]] = {}
    files: dict[str, bytes] = {}

    def on_field(field: Field) -> None:
        fields.setdefault((field.field_name or b"").decode(), []).append((field.value or b"").decode())

    def on_file(file: File) -> None:
        if file.file_name:  # a browser sends one without a name if none was chosen
            file.file_object.seek(0)
            files[file.file_name.decode()] = file.file_object.read()

    if content_type.partition(";")[0] == "multipart/form-data":
        limits = {"MAX_FIELDS": parts_max, "MAX_MEMORY_FILE_SIZE": len(body) + 1}
        parser = create_form_parser({"Content-Type": content_type.encode()}, on_field, on_file, limits)
        parser.write(body)
        parser.finalize()
    return fields, files
