"""The JSON schema of thunks and the program accept the same."""

import json
import os
import subprocess
from pathlib import Path

import pytest
from jsonschema import Draft202012Validator

DOCS = Path(__file__).parents[3] / "docs"
SCHEMA = Draft202012Validator(json.loads((DOCS / "thunk.schema.json").read_text()))
EXAMPLE = json.loads((DOCS / "reference/thunk.md").read_text().split("```json")[1].split("```")[0])


def mesh(*words, text=""):
    return subprocess.run([os.environ["MESH"], *words], input=text, capture_output=True, text=True)


@pytest.mark.parametrize(
    "change",
    [{}, {"stdin": {"source": {"base64": "AA=="}}}, {"stdin": {"source": {"thunk": EXAMPLE}, "tag": "log"}}],
)
def test_right_thunks(change):
    SCHEMA.validate(EXAMPLE | change)
    name = mesh("thunk", "create", "-", text=json.dumps(EXAMPLE | change)).stdout.strip()
    SCHEMA.validate(json.loads(mesh("thunk", "show", name).stdout))


@pytest.mark.parametrize(
    "change, message",
    [
        ({"input": {}}, "unknown field `input`, expected one of `function`, `inputs`"),
        ({"outputs": {"out": {"path": "/out", "optional": True}}}, "`optional`, expected one of `path`, `required`"),
        ({"outputs": {"out": "/a/../out"}}, "line 1 column"),
        ({"outputs": {}}, "output"),
        ({"stdin": 7}, "expected a string or an object"),
        ({"stdin": {"source": {"file": "a"}}}, "`file`, expected one of `value`, `output`, `text`, `base64`, `thunk`"),
        ({"stdin": {"source": {"text": ""}, "mode": "dir"}}, "`dir`, expected one of `file`, `executable`, `tree`"),
        ({"stdin": {"source": {"thunk": {}}}}, "missing field `function`"),
    ],
)
def test_wrong_thunks(change, message):
    assert not SCHEMA.is_valid(EXAMPLE | change)
    refused = mesh("thunk", "create", "-", text=json.dumps(EXAMPLE | change))
    assert refused.returncode == 65 and message in refused.stderr
