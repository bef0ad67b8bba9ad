"""The adapter for the command line.

A command such as `atomix lock run` starts this script again as its program, which then serves that scope.
"""

import json
import os
import shlex
import signal
import subprocess
import sys
from collections.abc import Iterator
from typing import Any

from .blocking_runtime import Scope, open_scope, run_callers

ERRORS = {1: "not-done", 3: "not-done", 4: "unknown", 5: "lost", 10: "unmet"}
TOKENS = {"lock": "ATOMIX_LOCK_TOKEN", "tasks": "ATOMIX_TASK_TOKEN", "shards": "ATOMIX_SHARD_TOKEN"}
EXIT_CODES = {"done": 0, "fail": 70, "dead": 65, "postpone": 75}
READER = "billing"


class Failed(Exception):
    """A command failed. The argument is the protocol's name for the error."""


class Adapter:
    def __init__(self, settings: dict[str, Any]) -> None:
        self.settings = settings
        self.path = settings["path"]
        options = [f"--cluster={settings['cluster']}", f"--timeout={settings['timeout']}s"]
        self.atomix = [settings["binary"], *options]
        tokens = {kind: os.getenv(variable) for kind, variable in TOKENS.items()}
        self.guards = [self.part(f"{kind} held", kind, token=int(it)) for kind, it in tokens.items() if it]

    def serve(self, **greeting: object) -> str:
        with open_scope(self.settings["runner"], **greeting) as scope:
            while (command := scope.next())["op"] != "return":
                try:
                    scope.send({"ok": self.call(command, scope)})
                except Failed as error:
                    if command["op"] in ("step", "sleep"):
                        return "fail"
                    scope.send({"error": str(error)})
        if command.get("value") is not None and greeting["scope"] == "step":
            print(command["value"])
        elif command.get("value") is not None:
            self.run("tasks", "return", text=command["value"])
        return str(command["result"])

    def call(self, command: Any, scope: Scope) -> object:
        match command["op"]:
            case "put" | "add" | "submit" | "publish" | "set_add" | "multimap_put" | "push" | "append" if (
                self.guards
            ):
                # Only a transaction can depend on a guard.
                self.commit([command])
            case "get":
                return self.run("map", "get", f"{self.path}/map", command["key"])
            case "put":
                self.run("map", "put", f"{self.path}/map", command["key"], command["value"])
            case "add":
                self.run("long", "add", f"{self.path}/counter", "1")
            case "submit":
                self.run("tasks", "submit", f"{self.path}/tasks", command["task"])
            case "publish":
                self.run("topic", "publish", f"{self.path}/topic", command["message"])
            case "transact":
                self.transact()
            case "lock":
                self.run("lock", "run", f"{self.path}/lock", *self.job("lock"))
            case "work":
                options = [f"--concurrency={command['concurrency']}", f"--dead-on={EXIT_CODES['dead']}"]
                options.append(f"--postpone-on={EXIT_CODES['postpone']}=1ms")
                if command.get("undo"):
                    options.append(f"--undo=exec {shlex.join(self.program('undo'))}")
                self.run("tasks", "work", f"{self.path}/tasks", *options, *self.job("task"))
            case "join":
                options = [
                    f"--shards={command['shards']}",
                    f"--member={command['name']}",
                    "--restart-grace=0s",
                ]
                self.run("shards", "run", f"{self.path}/shards", *options, *self.job("shard"))
            case "await_loss" | "await_stop":
                signal.pause()
            case "step" | "sleep" | "progress" | "result" | "follow_task":
                return self.call_task(command, scope)
            case "watch" | "subscribe" as stream:
                getattr(self, stream)(scope)
            case "follow":
                self.follow_journal(command["after"], scope)
            case _:
                return self.call_resource(command)
        return None

    def call_task(self, command: Any, scope: Scope) -> object:
        tasks = f"{self.path}/tasks"
        match command["op"]:
            case "step":
                program = self.program("step", command["name"])
                return self.run("tasks", "step", tasks, command["name"], "--", *program).removesuffix("\n")
            case "sleep":
                self.run("tasks", "sleep", tasks, command["name"], f"{command['seconds']}s")
            case "progress":
                self.run("tasks", "progress", tasks, command["value"])
            case "result":
                return json.loads(self.run("tasks", "result", tasks, command["id"], "--json"))
            case _:
                for status in map(json.loads, self.follow("tasks", "follow", tasks, command["id"])):
                    scope.send({"ok": [status["outcome"], status.get("progress")]})
        return None

    def undo(self) -> str:
        line = ["tasks", "history", f"{self.path}/tasks", os.environ["ATOMIX_TASK_ID"], "--json"]
        history = json.loads(self.run(*line))
        steps = {step["name"]: step.get("output") for step in history["steps"] if not step["sleep"]}
        return self.serve(
            scope="undo", task=os.environ["ATOMIX_TASK"], outcome=history["outcome"], steps=steps
        )

    def call_resource(self, command: Any) -> object:
        match command["op"]:
            case "set_add":
                return self.succeeds("set", "add", f"{self.path}/set", command["value"])
            case "multimap_put":
                return self.succeeds("multimap", "put", f"{self.path}/multimap", "k", command["value"])
            case "push":
                self.run("queue", "push", f"{self.path}/queue", command["value"])
            case "pop":
                return self.run("queue", "pop", f"{self.path}/queue").strip()
            case "next_id":
                return self.run("ids", "next", f"{self.path}/ids").strip()
            case "set_permits":
                return int(
                    self.run("semaphore", "set", f"{self.path}/semaphore", f"--permits={command['permits']}")
                )
            case "settle":
                options = [
                    "--rate=1/h",
                    "--burst=10",
                    *(f"--{it}={command[it]}" for it in ("estimated", "actual")),
                ]
                self.run("rate-limiter", "settle", f"{self.path}/tokens", command["key"], *options)
            case "schedule":
                self.run("tasks", "schedule", f"{self.path}/tasks", "s", "tick", "--every=1s")
            case _:
                return self.call_journal(command)
        return None

    def call_journal(self, command: Any) -> object:
        def run(verb: str, *words: str) -> str:
            return self.run("journal", verb, f"{self.path}/journal", *words).strip()

        match command["op"]:
            case "create_journal":
                run("create", "--max-age=1h", f"--max-bytes={command['max_bytes']}", "--when-full=reject")
            case "append":
                return run("append", command["value"])
            case "read_page":
                start = run("reader", READER)
                rows = [line.split("\t") for line in run("read", f"--after={start}").splitlines()]
                return {"from": start, "to": rows[-1][0] if rows else start, "values": [it[1] for it in rows]}
            case "advance":
                run("advance", READER, f"--from={command['from']}", f"--to={command['to']}")
            case "rewind":
                return run("rewind", READER, f"--after={command['after']}")
            case _:
                raise ValueError(f"{command} isn't valid here")
        return None

    def succeeds(self, *words: str) -> bool:
        """Runs a command that answers "no" with the exit code 1."""
        try:
            self.run(*words)
        except Failed as error:
            if str(error) != "not-done":
                raise
            return False
        return True

    def program(self, *scope: str) -> list[str]:
        return [sys.executable, "-S", "-m", "tests.clients.adapters.cli", json.dumps(self.settings), *scope]

    def job(self, kind: str) -> list[str]:
        return [f"--session-timeout={self.settings['session_timeout']}s", "--", *self.program(kind)]

    def run(self, *words: str, text: str = "") -> str:
        ended = subprocess.run([*self.atomix, *words], input=text.encode(), stdout=subprocess.PIPE)
        if ended.returncode:
            raise Failed(ERRORS.get(ended.returncode, "other"))
        return ended.stdout.decode()

    def transact(self) -> None:
        commands = []
        with open_scope(self.settings["runner"], scope="transaction") as scope:
            while (command := scope.next())["op"] != "return":
                commands.append(command)
                scope.send({"ok": None})
        if command["result"] != "done":
            raise Failed("not-done")
        self.commit(commands)

    def commit(self, commands: list[Any]) -> None:
        conditions = [self.part_for(it) for it in commands if it["op"] == "require_absent"]
        changes = [self.part_for(it) for it in commands if it["op"] != "require_absent"]
        try:
            self.run("txn", text=json.dumps({"if": self.guards + conditions, "then": changes}))
        except Failed as error:
            raise Failed("lost") if str(error) == "unmet" and not conditions else error from None

    def part_for(self, command: Any) -> dict[str, Any]:
        match command["op"]:
            case "require_absent":
                return self.part("map absent", "map", key=command["key"])
            case "put":
                return self.part("map put", "map", key=command["key"], value=command["value"])
            case "add":
                return self.part("long add", "counter", value=1)
            case "submit":
                return self.part("tasks submit", "tasks", value=command["task"])
            case "publish":
                return self.part("topic publish", "topic", value=command["message"])
            case "set_add":
                return self.part("set add", "set", value=command["value"])
            case "multimap_put":
                return self.part("multimap put", "multimap", key="k", value=command["value"])
            case "push":
                return self.part("queue push", "queue", value=command["value"])
            case "append":
                return self.part("journal append", "journal", value=command["value"])
            case "advance":
                return self.part("journal advance", "journal", reader=READER, to=command["to"]) | {
                    "from": command["from"]
                }
            case "finish_step":
                token, name = os.environ["ATOMIX_TASK_TOKEN"], sys.argv[-1]
                return self.part("tasks step", "tasks", token=token, name=name, value=command["value"])
        raise ValueError(f"{command} isn't valid in a transaction")

    def part(self, op: str, name: str, /, **fields: object) -> dict[str, Any]:
        return {"op": op, "path": f"{self.path}/{name}", **fields}

    def follow(self, *words: str) -> Iterator[str]:
        """Yields the lines that a command prints, including those on standard error."""
        line = [*self.atomix, *words, "--json"]
        with subprocess.Popen(line, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
            yield from process.stdout or ()

    def watch(self, scope: Scope) -> None:
        for line in self.follow("map", "watch", f"{self.path}/map", "--sync"):
            match json.loads(line) if line.startswith("{") else None:
                case {"kind": "restart" | "synced" as kind}:
                    scope.send({"ok": [kind]})
                case {"kind": "removed", "key": key}:
                    scope.send({"ok": ["remove", key]})
                case {"key": key, "new": value}:
                    scope.send({"ok": ["put", key, value]})

    def follow_journal(self, after: str, scope: Scope) -> None:
        path = f"{self.path}/journal"
        line = [*self.atomix, "journal", "follow", path, f"--after={after}", "--json"]
        with subprocess.Popen(line, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
            has_begun = False
            for text in process.stdout or ():
                is_item = text.startswith("{")
                # A stored item can overtake the notice, which another thread writes to standard error.
                if not has_begun and (is_item or text.rstrip().endswith(f"following {path}")):
                    has_begun = True
                    scope.send({"ok": ["following"]})
                if is_item:
                    scope.send({"ok": [json.loads(text)[field] for field in ("position", "value")]})
        raise Failed(ERRORS.get(process.returncode, "other"))

    def subscribe(self, scope: Scope) -> None:
        # The command reports a gap by exiting.
        event = "subscribed"
        while True:
            for line in self.follow("topic", "follow", f"{self.path}/topic"):
                if line.startswith('"'):
                    scope.send({"ok": ["message", json.loads(line)]})
                elif line.rstrip().endswith(f"following {self.path}/topic"):
                    scope.send({"ok": [event]})
            event = "gap"


def main() -> None:
    adapter = Adapter(json.loads(sys.argv[1]))
    match sys.argv[2:]:
        case ["lock"]:
            ending = adapter.serve(scope="lock", token=int(os.environ["ATOMIX_LOCK_TOKEN"]))
        case ["task"]:
            task, attempt = os.environ["ATOMIX_TASK"], int(os.environ["ATOMIX_TASK_ATTEMPT"])
            ending = adapter.serve(scope="task", task=task, attempt=attempt)
        case ["step", _]:
            ending = adapter.serve(scope="step", key=os.environ["ATOMIX_STEP_KEY"])
        case ["undo"]:
            ending = adapter.undo()
        case ["shard"]:
            shard, token = int(os.environ["ATOMIX_SHARD"]), int(os.environ["ATOMIX_SHARD_TOKEN"])
            ending = adapter.serve(scope="shard", shard=shard, token=token)
        case _:
            run_callers(lambda: adapter.serve(scope="caller"))
            # The runner is gone, so stop the commands too. It made this process the leader of their group.
            os.killpg(os.getpid(), signal.SIGKILL)
    sys.exit(EXIT_CODES[ending])


if __name__ == "__main__":
    main()
