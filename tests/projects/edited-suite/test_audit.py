import sys

import hidden


def test_audit_hook():
    seen = []
    sys.addaudithook(lambda event, arguments: event == "own" and seen.append(hidden.in_audit_hook(arguments)))
    sys.audit("own", 7)
    assert seen == [7]
