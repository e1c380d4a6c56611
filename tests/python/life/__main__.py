"""usage: python -m life life|drops|rollback SEED"""

import logging
import os
import re
import sys
import time
import traceback
from random import Random

import milvus_journal

from . import calls, disasters, drops, embedder, fields
from .advice import Operator
from .application import Application
from .comparison import compare, take_catalog
from .deployment import Deployment
from .disasters import JOURNAL, Part
from .host import Host, log, now_ms
from .mistakes import MISTAKES, protect

MISTAKES_PER_SEED = 2
# What happens just before the disaster.
PASTS = ["nothing", "flush", "clean-up", "restart", "restore", "drop-all"]


def live(host: Host, seed: int) -> None:
    rng = Random(seed)
    past = rng.choice(PASTS)
    parts = disasters.draw_parts(rng)
    log(f"seed {seed}: past={past} lost={','.join(part.name for part in parts)}")

    deployment = Deployment(host, seed, os.environ.get("EYRIE_QUEUE"))
    first_parts = {"restore": [Part.STORE], "restart": [], "drop-all": []}.get(past, parts)
    app, operator = start(deployment, seed, first_parts)
    app.create_collection()
    deck = calls.Deck(app)

    # The backup begins beside a Milvus that is in use.
    deck.play(0.3 * rng.random())
    host.ask("ensure_agent")
    protect(app, operator)
    deck.play(0.5)
    operator.expect_no_findings()

    mistakes = {mistake.__name__: mistake for mistake, since in MISTAKES.items() if since <= app.release}
    drawn = " ".join(rng.sample(list(mistakes), MISTAKES_PER_SEED))
    for name in os.environ.get("EYRIE_MISTAKES", drawn).split():
        log(f"mistake {name}")
        mistakes[name](app, operator)
        deck.play(0.4)
        operator.expect_no_findings()

    live_through(app, operator, past, parts)
    deck.play(0.7)
    disasters.lose_and_recover(app, operator, parts, [])

    # The restored Milvus must be fit for further use.
    deck.play(1)
    compare(app, take_catalog(app), app.collections)
    operator.expect_no_findings()


def live_through(app: Application, operator: Operator, past: str, doomed: list[Part]) -> None:
    log(f"past {past}")
    match past:
        case "flush":
            with disasters.write_journal():
                app.flush_collections()
        case "clean-up":
            disasters.clean_up(app, operator)
        case "restart":
            catalog = take_catalog(app)
            app.restart_milvus(outlives_store=Part.STORE in doomed)
            compare(app, catalog, app.collections)
            operator.expect_no_findings()
        case "restore":
            disasters.lose_and_recover(app, operator, [Part.STORE], doomed)
        case "drop-all":
            disasters.drop_all_and_recover(app, operator, doomed)


def drop_collections(host: Host, seed: int) -> None:
    app, operator = start(Deployment(host, seed, os.environ.get("EYRIE_QUEUE")), seed, [])
    host.ask("ensure_agent")
    drops.drop_and_restore_all(app, operator)


def roll_back(host: Host, seed: int) -> None:
    """A rollback that is refused leaves the broker's topics alone."""
    deployment = Deployment(host, seed, os.environ.get("EYRIE_QUEUE"))
    if not deployment.has_broker:
        deployment = Deployment(host, seed, "kafka")
    app, operator = start(deployment, seed, [])
    host.ask("ensure_agent")
    with disasters.write_journal():
        protect(app, operator)
    # Topics with writes after the last time tick would stay.
    operator.wait_until_protected(now_ms())
    deployment.stop_milvus()
    time.sleep(3)

    rollback = "eyrie backup recover --at latest"
    deletion = re.compile(r"deleted \d+ topic")
    is_done, output = operator.try_command(f"{rollback} --data-dir {deployment.data_dir}")
    assert not is_done and "already holds a store" in output and not deletion.search(output)

    assert deletion.search(operator.recover(rollback))
    app.restart_milvus()
    disasters.check_journal(now_ms())


def start(deployment: Deployment, seed: int, doomed: list[Part]) -> tuple[Application, Operator]:
    deployment.start()
    app = Application(deployment, Random(f"application {seed}"))
    app.restart_milvus(outlives_store=Part.STORE in doomed)
    log(f"release {app.release}")
    milvus_journal.prepare(JOURNAL)
    app.create_collection()
    return app, Operator(deployment)


def main() -> None:
    scenario, seed = sys.argv[1:]
    host = Host()
    # The client logs each error that it raises, also while Milvus starts.
    logging.disable(logging.CRITICAL)
    try:
        calls.check_methods()
        fields.check_types()
        embedder.start()
        {"life": live, "drops": drop_collections, "rollback": roll_back}[scenario](host, int(seed))
        host.ask("pass")
    except Exception:
        log(traceback.format_exc())
    # The client's threads would keep the process alive.
    os._exit(0)


main()
