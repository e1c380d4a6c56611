"""The operator, who reads what Eyrie prints, and does what it says first."""

import os
import re
import shutil
from typing import Any

from .deployment import Deployment
from .host import log, retry, run, run_json, try_run

# The refusals whose first command the operator follows.
REFUSALS_MAX = 4
# These findings of `doctor` are true of a busy test machine.
MACHINE_FINDINGS = {"slow-sync", "slow-commit", "slow-answer", "small-machine", "one-disk"}
# The test's setup has standing risks, and runs no drill.
SETUP_FINDINGS = re.compile("no restore was tested|acknowledge --risk")
DELETE_TOPICS = r"Next: to replace (?:the queue|it), stop Milvus, delete only (?:the topics )?(.*?) \("


class Operator:
    def __init__(self, deployment: Deployment) -> None:
        self.deployment = deployment
        # Nobody acknowledges a clean-up, so `check` and `doctor` go on reporting it.
        self.knows_of_clean_up = False

    def expect_no_findings(self) -> None:
        """Each command is asked once: an alarm that ends by itself has woken somebody too."""
        self.check_backup()
        findings = self.list_findings()
        assert not findings, f"doctor finds something in a healthy Milvus: {findings}"

        plan = run_json("eyrie backup heal --config eyrie.yaml --identity eyrie-backup.key --dry-run -w json")
        is_empty = not any(plan[part] for part in ("copies", "losses", "unchecked", "doubt_about_settings"))
        assert is_empty, f"heal finds something in a healthy Milvus: {plan}"
        log("check, doctor and heal find nothing")

    def list_findings(self) -> list[dict[str, str]]:
        findings = run_json("eyrie doctor --config eyrie.yaml --output json")["findings"]
        findings = [one for one in findings if not SETUP_FINDINGS.search(f"{one['what']} {one['then']}")]
        if self.knows_of_clean_up:
            findings = [one for one in findings if "If the loss was intended" not in one["then"]]
        return [one for one in findings if one["severity"] != "note" and one["kind"] not in MACHINE_FINDINGS]

    def check_backup(self) -> Any:
        checked = run_json("eyrie backup check --config eyrie.yaml -w json")
        # Release 0.2.0 gives no cause.
        is_clean_up = (
            self.knows_of_clean_up and checked["loss"] and checked["loss"].get("cause", "dropped") == "dropped"
        )
        assert checked["ok"] or is_clean_up and len(checked["problems"]) == 1, (
            f"check fails: {checked['problems']}\n{checked}"
        )
        return checked

    def wait_until_protected(self, since_ms: int) -> None:
        def check_current() -> None:
            checked = self.check_backup()
            assert checked["row_log"]["until_ms"] > since_ms, f"the backup does not reach {since_ms}: {checked}"

        retry(check_current)
        log("the backup is current")

    def try_command(self, command: str) -> tuple[bool, str]:
        if re.match("eyrie (backup )?(recover|undo)", command) and "--yes" not in command:
            command += " --yes"
        is_done, output = try_run(command)
        log(f"$ {command}\n{output}")
        # Such a restore admits a loss, and the comparison of the rows judges it.
        return is_done or "Restored IN PART: Milvus" in output, output

    def follow(self, command: str) -> str:
        """Runs a command, and then the first one that each refusal names. Returns the outputs.

        The patterns also accept the wording of earlier releases.
        """
        outputs = ""
        for _ in range(1 + REFUSALS_MAX):
            is_done, output = self.try_command(command)
            outputs += output
            if is_done:
                return outputs

            if advised := re.search("Next: [^`]*`(eyrie (backup )?(recover|restore|undo)[^`]*)`", output):
                command = advised[1]
            elif topics := re.search(DELETE_TOPICS, output):
                self.deployment.host.ask("delete_topics", topics=topics[1].split(", "))
            elif re.search("Next: set (the variables )?EYRIE_", output):
                os.environ.update(self.deployment.facts["secrets"])
            elif re.search("Next: start (the stopped component|what is stopped)", output):
                # A bucket may have had no file yet.
                return outputs
            else:
                break
        raise AssertionError("no advice has led to a restore")

    def recover(self, command: str) -> str:
        """Follows the advice, and then the steps of the report up to the start of Milvus."""
        outputs = self.follow(command)
        if store := re.search("(?m)^ +((?:eyrie serve|etcd) --.*)$", outputs):
            self.deployment.replace_store(store[1])
        if config := re.search(r"eyrie agent --config (\S+(?:-settings-|/eyrie-backup)\S+)", outputs):
            shutil.copy(config[1], "eyrie.yaml")
        self.deployment.host.ask("ensure_agent")
        return outputs


def find_command(text: str) -> str:
    command = re.search(r"eyrie (backup )?(restore|recover|undo|heal)[^`\n]*", text)
    assert command, f"no command is offered:\n{text}"
    return command[0]


def ask_history(flags: str) -> str:
    """Waits until the history offers a command, and returns the first."""

    def read() -> str:
        history = run(f"eyrie backup history {flags}")
        command = find_command(history)
        log(f"$ eyrie backup history {flags}\n{history}")
        return command

    return retry(read, 60)
