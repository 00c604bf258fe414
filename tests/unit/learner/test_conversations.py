"""Files of conversations are read in all usual forms, and divided so that copies and persons stay together."""

import json

import pytest

from metisfl_learner.conversations import files
from metisfl_learner.conversations.files import ConversationError, has_conversations, read_conversations
from metisfl_learner.conversations.forms import conversation_of
from metisfl_learner.conversations.split import place_of

QUESTION = {"role": "user", "content": "Who repairs it?\n\nA café's printer"}
ANSWER = {"role": "assistant", "content": "Team Elm."}
RECORD = {"messages": [QUESTION, ANSWER]}
LINE = json.dumps(RECORD, ensure_ascii=False)


@pytest.mark.parametrize(
    "record",
    [
        RECORD,
        {"messages": [{"role": "User", "content": [{"type": "text", "text": QUESTION["content"]}]}, ANSWER]},
        {"conversations": [{"from": "human", "value": QUESTION["content"]}, {"from": "gpt", "value": "Team Elm."}]},
        {"prompt": QUESTION["content"], "completion": "Team Elm.", "messages": None},
        {"prompt": [QUESTION], "completion": [ANSWER]},
        {"instruction": "Who repairs it?", "input": "A café's printer", "output": "Team Elm."},
        {"instruction": QUESTION["content"], "input": "", "output": "Team Elm.", "system": ""},
    ],
)
def test_all_forms_give_the_same_conversation(record):
    conversation = conversation_of(record)
    assert (conversation.messages, conversation.answers) == ([QUESTION, ANSWER], [1])


@pytest.mark.parametrize(
    ("record", "answers"),
    [
        ({"messages": [ANSWER, QUESTION, ANSWER, QUESTION, ANSWER]}, [2, 4]),
        ({"messages": [QUESTION, {**ANSWER, "weight": 0}, QUESTION, ANSWER], "system": "Be brief."}, [4]),
        ({"prompt": [QUESTION, ANSWER, QUESTION], "completion": [ANSWER]}, [3]),
        ({"prompt": "Who?", "completion": " "}, []),
    ],
    ids=["a greeting", "a weight of 0", "an answer in the prompt", "an empty answer"],
)
def test_only_real_answers_are_learned(record, answers):
    assert conversation_of(record).answers == answers


@pytest.mark.parametrize(
    ("content", "lines"),
    [
        (f"{LINE}\n\n{LINE}".encode(), [1, 3]),
        (f"{LINE}\r\n{LINE}\r\n".encode("utf-8-sig"), [1, 2]),
        (f"{LINE}\n{LINE}\n".encode("utf-16"), [1, 2]),
        (json.dumps([RECORD, RECORD], indent=1).encode(), [2, 14]),
    ],
    ids=["lines", "Windows", "UTF-16", "an array"],
)
@pytest.mark.parametrize("chunk", [7, 1000])
def test_a_file_is_read_however_it_was_saved(tmp_path, monkeypatch, content, lines, chunk):
    monkeypatch.setattr(files, "_CHUNK_CHARACTERS", chunk)
    (file := tmp_path / "chat.json").write_bytes(content)
    assert has_conversations(file)
    found = [(line, conversation.messages) for line, conversation in read_conversations(file)]
    assert found == [(line, [QUESTION, ANSWER]) for line in lines]


@pytest.mark.parametrize(
    ("second", "problem"),
    [
        (LINE[:-9].encode(), "begins in line 2 is not valid JSON"),
        (LINE.encode("cp1252"), "save it as UTF-8"),
        (b'{"text": "secret"}', "line 2: a conversation needs"),
        (b'{"messages": "secret"}', "line 2: `messages` must be a list"),
        (b'{"messages": [{"role": "secret", "content": ""}]}', "line 2: the role 'secret' is not known"),
        (b'{"messages": [{"role": "assistant", "tool_calls": [{}]}]}', "line 2: calls of tools"),
        (b'{"messages": [{"role": "user", "content": [{"type": "image"}]}]}', "line 2: .* must be text"),
    ],
)
def test_an_error_names_its_line_and_shares_nothing(tmp_path, second, problem):
    (file := tmp_path / "secret.jsonl").write_bytes(b"\n".join([LINE.encode(), second, LINE.encode()]))
    with pytest.raises(ConversationError, match=problem) as raised:
        list(read_conversations(file))
    assert "secret" not in raised.value.shared


@pytest.mark.parametrize("content", [b"", b"prompt,completion\na,b\n", b'{"age": 3}', b"PK\x03\x04\xff"])
def test_other_files_have_no_conversations(tmp_path, content):
    (tmp_path / "file").write_bytes(content)
    assert not has_conversations(tmp_path / "file")


def test_copies_and_persons_stay_together_and_a_tenth_is_held_out():
    def places(prompt, person=None):
        records = ({"prompt": prompt.format(n), "completion": "Yes", "id": n} for n in range(1000))
        return [place_of(conversation_of(record, person), 3) for record in records]

    assert places("Is it {}?") == places(" is  IT {}?\n") != places("Was it {}?")
    assert places("Is it {}?", "id") == places("Was it {}?", "id")
    assert 70 < sum(is_held_out for _, is_held_out in places("Is it {}?")) < 130
    with pytest.raises(ValueError, match="names no person in `patient`"):
        conversation_of(RECORD, "patient")
