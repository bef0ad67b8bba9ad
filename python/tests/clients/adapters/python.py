"""Starts the adapter for one of Python's two APIs. The blocking adapter is derived from the asyncio one."""

import json
import sys
from pathlib import Path
from types import ModuleType

from tests.support.faces import for_threads


def load(name: str, api: str) -> ModuleType:
    file = Path(__file__).with_name(f"{name}.py")
    source = file.read_text()
    if api == "blocking":
        source = for_threads(source).replace("asyncio_runtime", "blocking_runtime")
    module = sys.modules[f"{__package__}.{name}"] = ModuleType(f"{__package__}.{name}")
    exec(compile(source, file, "exec"), vars(module))
    return module


def main() -> None:
    api, settings = sys.argv[1:]
    load("python_resources", api)
    load("python_calls", api).main(json.loads(settings))


if __name__ == "__main__":
    main()
