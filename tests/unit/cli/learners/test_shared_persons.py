"""With differential privacy for persons, `new --public` and `check` notice the same persons in several files."""

import uuid
from pathlib import Path

import numpy as np
import pandas as pd
import pytest
from click.testing import CliRunner
from PIL import Image

from metisfl.differential_privacy.shared_persons import shared_beyond_chance
from metisfl.spec import load_federation
from metisfl_cli.main import main

LONG = [f"P{number}" for number in np.random.default_rng(0).choice(10**9, 600, replace=False)]


def drawn(random, count, among):
    return {f"p{number:05}" for number in random.choice(among, count, replace=False)}


@pytest.mark.parametrize(("count", "among"), [(300, 300), (300, 600), (1000, 10_000), (100, 10_000), (20, 1000)])
def test_sites_that_number_their_own_patients_are_not_accused(count, among):
    random = np.random.default_rng(1)
    assert not any(shared_beyond_chance(drawn(random, count, among), drawn(random, count, among)) for _ in range(50))


def test_counters_within_each_year_agree_by_chance():
    identifiers = {f"{year}-{number:06}" for year in range(2015, 2025) for number in range(1, 13)}
    assert not shared_beyond_chance(identifiers, identifiers)


def test_identifiers_that_follow_a_person_are_counted():
    random = np.random.default_rng(2)
    assert shared_beyond_chance(set(LONG[:300]), set(LONG[299:])) == 1
    assert shared_beyond_chance(*[drawn(random, 1000, 10_000)] * 2) == 1000
    keys = [str(uuid.UUID(bytes=random.bytes(16))) for _ in range(100)]
    assert shared_beyond_chance(set(keys[:51]), set(keys[50:])) == 1
    assert shared_beyond_chance({"ada lovelace", "mary somerville"}, {"ada lovelace"}) == 1


def metisfl(line):
    return CliRunner().invoke(main, line.split(), catch_exceptions=False)


def write_tables(*identifiers):
    random = np.random.default_rng(0)
    for name, persons in zip("ab", identifiers, strict=True):
        rows = pd.DataFrame({"patient": [*persons] * 2, "lab": random.normal(size=2 * len(persons)).round(2)})
        rows.assign(ill=random.choice(["no", "yes"], len(rows))).to_csv(f"{name}.csv", index=False)


NEW = "new study --data a.csv --data b.csv --target ill --person patient --epsilon 3 --public"


def test_shared_persons_stop_both_commands_until_that_is_accepted_and_nothing_stores_it(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("metisfl_cli.commands.check._try_learners", lambda *_: [])
    write_tables(LONG[:300], [each.lower() for each in LONG[260:]])
    refused = metisfl(NEW)
    assert (refused.exit_code, Path("study").exists()) == (1, False)
    assert "b.csv share 40 identifiers" in refused.output
    assert LONG[260][1:] not in refused.output

    assert "metisfl check . --accept PersonsShared" in metisfl(f"{NEW} --accept PersonsShared").output
    assert not load_federation(Path("study/federation.yaml")).spec.accept
    assert "PersonsShared: " in metisfl("check study").output
    assert metisfl("check study --accept PersonsShared").exit_code == 0


def test_files_that_count_from_1_need_no_further_step(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_tables(range(1, 301), range(1, 201))
    written = metisfl(NEW)
    assert written.exit_code == 0
    assert "in one site's records" in written.output


def test_the_persons_of_images_are_compared(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for site, persons in {"a": LONG[:5], "b": LONG[3:9]}.items():
        Path(site, "ill").mkdir(parents=True)
        for person in persons:
            Image.new("L", (4, 4)).save(f"{site}/ill/{person}_1.png")
    Path("federation.yaml").write_text("""
        apiVersion: metisfl.dev/v1alpha1
        kind: Federation
        metadata: {name: moles}
        spec:
          learner: {entrypoint: "learner:Moles", parameters: {person: "P[0-9]+"}}
          privacy: {differentialPrivacy: {epsilon: "3", delta: "0.00001", clipNorm: "1", unit: Person}}
          learnerGroups:
            - {name: a, storage: {}, parameters: {data: a}}
            - {name: b, storage: {}, parameters: {data: b}}
    """)
    assert "a and b share 2 identifiers" in metisfl("check federation.yaml").output
