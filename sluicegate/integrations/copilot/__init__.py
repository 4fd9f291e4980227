"""Placeholder, to be replaced."""
from pathlib import Path
from sluicegate.integrations.common.agent import CodingAgent
AGENT = CodingAgent(name="copilot", title="copilot", tools={}, parse_event=None, build_answer=None, list_edits=lambda s: [], find_problem=lambda: None, find_history=lambda: Path("/nonexistent"))
