"""Draws for a federation whose rule gives values to the site's code, and asks for values in return."""

from tests.promises.draws import LISTED, Offer, Request, Start
from tests.promises.table_terms import TERMS

_LISTING = {"receivedValues": ["wanted"], "sentValues": ["sums/*"]}
_PRIVATE = {"differentialPrivacy": {"epsilon": 1, "delta": 1e-5, "clipNorm": 1}}

CASES = [
    ({}, {}, [{}, {"wanted": "sums/a"}]),
    ({"receivedValues": ["*"]}, {}, [{"rate": "1"}, {"wanted": "sums/a"}]),
    (_LISTING, {}, [{"wanted": "sums/a sums/b"}, {"wanted": "sums/a rows"}]),
    (_LISTING, {}, [{"wanted": "sums/a"}, {"rate": "1"}]),
    (_LISTING, _PRIVATE, [{"wanted": ""}, {"wanted": "sums/a"}]),
]
"""By seed: the policy, further terms, and the values of two rounds. The site has to refuse the second one."""


def draw_instructions(seed):
    policy, terms, rounds = CASES[seed]
    tasks = []
    for values in rounds:
        instruction = {"values": [{"name": name, "text": text} for name, text in values.items()]}
        for kind in ("EVALUATE", "TRAIN"):
            number = len(tasks) + 1
            task = {"taskId": str(number), "kind": f"TASK_KIND_{kind}", "modelVersion": number, "round": number}
            task |= {"training": {"epochs": 1, "batchSize": 60, "seed": number}, "privacy": {"rounds": 4}}
            tasks.append(Request(task | {"instruction": instruction}, {}))
    offer = Offer(TERMS | terms, [], tasks)
    return [Start(policy, LISTED, "state", members=0, has_key=False, offers=[offer])]
