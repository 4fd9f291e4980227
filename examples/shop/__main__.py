"""Play the shop's conversations, let a scripted reviewer decide, and show the database and the mailbox."""

from __future__ import annotations

import argparse
import signal
import sys
import tempfile
import time
from pathlib import Path

from shop.chat import Chat
from shop.database import query
from shop.mail_server import read_mails
from shop.running import WAIT_SEC, Shop, open_shop, run_command
from shop.scenes import SCENES, Scene
from sluicegate import Reviewer
from sluicegate.clients.desk.request import Request
from sluicegate.schemas.errors import SluicegateError, Unavailable

REVIEWER = "mei"


def find_request(reviewer: Reviewer, chat: Chat) -> Request:
    """Return the approval request for which a conversation waits. Raises Unavailable if the desk does not list it."""
    deadline = time.monotonic() + WAIT_SEC
    while time.monotonic() < deadline:
        for request in reviewer.requests(texts=False):
            if request.job_id in chat.waiting_job_ids:
                return reviewer.show(request.request_id)
        time.sleep(0.1)
    raise Unavailable("the desk does not list the request of a waiting job")


def decide(reviewer: Reviewer, scene: Scene, chat: Chat) -> None:
    """Decide a waiting conversation's request as the scene says, and let the agent go on."""
    request_id = find_request(reviewer, chat).request_id
    if scene.verdict == "approve":
        answer = reviewer.approve(request_id, "I have checked this.", edits=scene.edits)
    elif scene.verdict == "release_redacted":
        answer = reviewer.release(request_id, "Only the customer's own orders.", redacted=True)
    else:
        answer = reviewer.deny(request_id, "We will not do this.")
    if answer.status != "accepted":
        raise Unavailable(f"the desk has not accepted the verdict on `{scene.name}`: {answer.message}")
    chat.resume()


def play(shop: Shop, reviewer: Reviewer) -> dict[str, Chat]:
    """Play all scenes up to the point where they need a person, and return their conversations by name."""
    chats = {}
    for scene in SCENES:
        chat = chats[scene.name] = shop.play(scene)
        print(f"\n{scene.name}\n  {scene.user} writes: {scene.message}")
        if chat.waiting_job_ids:
            request = find_request(reviewer, chat)
            print(f"  waits in the queue {request.queue}: {request.reason}")
        else:
            print(f"  the model reads: {chat.transcript[-1]}")
    return chats


def decide_all(reviewer: Reviewer, chats: dict[str, Chat]) -> None:
    """Decide every conversation that waits."""
    print("\nMei decides")
    for scene in SCENES:
        if (chat := chats[scene.name]).waiting_job_ids:
            decide(reviewer, scene, chat)
            print(f"  {scene.name}: {scene.verdict}; the model reads: {chat.transcript[-1]}")


def show_effects(folder: Path) -> None:
    """Print what has really happened."""
    print("\nThe mailbox")
    for recipient, body in read_mails(folder / "mail"):
        print(f"  to {recipient}: {body}")
    database = folder / "shop.db"
    print("\nThe database")
    print("  new refunds:", query(database, "SELECT order_id, amount_usd FROM refunds WHERE job_id NOT LIKE 'old-%'"))
    print("  releases:", query(database, "SELECT service, version FROM releases"))
    print("  customers:", query(database, "SELECT id FROM customers"))


def main() -> int:
    """Run the example and return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--decide-yourself", action="store_true", help="leave the requests for you, in the web UI")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    print("starting Sluicegate, a mail server and the shop's worker", flush=True)
    try:
        with (
            tempfile.TemporaryDirectory(prefix="sluicegate-shop-") as folder,
            open_shop(Path(folder)) as shop,
            Reviewer(shop.settings, REVIEWER) as reviewer,
        ):
            chats = play(shop, reviewer)
            if options.decide_yourself:
                print(f"\n{run_command(shop.folder, 'reviewers', 'login', REVIEWER)}")
                input("Decide some requests, and then press Enter to see the mailbox and the database. ")
            else:
                decide_all(reviewer, chats)
            show_effects(shop.folder)
    except SluicegateError as error:
        print(f"error: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
