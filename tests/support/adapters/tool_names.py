"""Names of tools that are hard to turn into a job topic."""

from __future__ import annotations

NOT_ASCII = [
    "查询订单",
    "删除订单",
    "größe",
    "grüße",
    "Größe",
    "😀",
    "\ud83d",
    "é" + "a" * 300,
    "è" + "a" * 300,
    "a" * 300 + "é",
]
