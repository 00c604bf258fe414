"""Images that look almost the same stay on one side of the split, if a learner parameter asks for it."""

import logging
import shutil
import zlib
from dataclasses import replace

import numpy as np
import pytest
from PIL import Image
from sklearn.datasets import load_digits

from metisfl_learner.image_sets import split_images
from metisfl_learner.image_sets.near_duplicates import find_near_duplicates
from metisfl_learner.images import read_image
from tests.support.bursts import add_burst

pytestmark = pytest.mark.extended

CLASSES = ["0", "1"]


@pytest.fixture
def folder(tmp_path):
    for scene in range(20):
        add_burst(tmp_path / "photos" / str(scene % 2), scene)
    return tmp_path / "photos"


@pytest.fixture
def grouping(make_context):
    return lambda *place, **fields: replace(make_context(*place), parameters={"nearDuplicates": "together"}, **fields)


def split(context, folder, **options):
    return [images.files for images in split_images(context, folder, CLASSES, read_image, **options)]


def scenes(files):
    return {file.name.split("_")[0] for file in files}


def held_out_by_checksum(folder):
    return [file for file in sorted(folder.glob("*/*")) if zlib.crc32(file.read_bytes()) % 5 == 0]


def test_with_noise_an_image_moves_no_other_to_another_learner(make_context, folder):
    def parts():
        return [split(replace(make_context(index, 2), learners_add_noise=True), folder)[1] for index in range(2)]

    before = parts()
    first = held_out_by_checksum(folder)[0]
    first.unlink()
    assert parts() == [[file for file in part if file != first] for part in before]


def test_each_burst_has_one_side_and_one_learner_and_only_the_log_counts_them(grouping, folder, caplog):
    caplog.set_level(logging.INFO)
    contexts = [grouping(index, 2) for index in range(2)]
    parts = [files for context in contexts for files in split(context, folder)]
    assert sum(map(len, parts)) == 80
    assert sum(len(scenes(files)) for files in parts) == 20
    assert "80 of 80 images, in 20 groups" in caplog.text
    assert "80" not in str(contexts[0].warnings.messages)
    assert sorted(split(grouping(evaluator=True), folder)[1]) == sorted(parts[1] + parts[3])


def test_a_project_without_the_parameter_keeps_its_split(make_context, folder):
    train, test = split(make_context(), folder)
    assert test == held_out_by_checksum(folder)
    assert scenes(train) & scenes(test)


def test_persons_take_precedence(grouping, make_context, folder):
    assert split(grouping(), folder, person=r"\d+_\d") == split(make_context(), folder, person=r"\d+_\d")


def test_with_differential_privacy_no_image_decides_the_side_of_another(grouping, folder):
    context = grouping(learners_add_noise=True)
    assert split(context, folder)[1] == held_out_by_checksum(folder)
    assert "no effect with differential privacy" in context.warnings.messages["SettingIgnored"]


def test_images_of_other_scenes_move_none(grouping, folder):
    before = split(grouping(), folder)
    for scene in range(20, 26):
        add_burst(folder / "0", scene)
    assert all(set(old) <= set(new) for old, new in zip(before, split(grouping(), folder), strict=True))


def test_a_copy_in_another_class_follows_its_original(grouping, folder):
    for file in folder.glob("0/*_0.jpg"):
        shutil.copy(file, folder / "1")
    train, test = split(grouping(), folder)
    assert not scenes(train) & scenes(test)


def test_small_blank_and_damaged_images_are_not_grouped(grouping, tmp_path):
    digits = load_digits(n_class=2)
    for number, (pixels, label) in enumerate(zip(digits.images, digits.target, strict=True)):
        (subfolder := tmp_path / "digits" / str(label)).mkdir(parents=True, exist_ok=True)
        Image.fromarray(np.uint8(pixels * 15)).resize((28, 28)).save(subfolder / f"{number}.png")
    for shade in range(30):
        Image.new("L", (64, 64), shade).save(subfolder / f"blank{shade}.png")
    expected = held_out_by_checksum(subfolder.parent)
    (subfolder / "damaged.jpg").touch()
    context = grouping()
    assert split(context, subfolder.parent)[1] == expected
    assert context.warnings.messages == {}


def test_a_group_with_much_of_its_class_is_divided_with_a_warning(grouping, folder):
    add_burst(folder / "0", 99, shots=40)
    context = grouping()
    train, test = split(context, folder)
    assert scenes(train) & scenes(test) == {"99"}
    assert "look almost the same" in context.warnings.messages["ExamplesRepeated"]
    assert "40" not in context.warnings.messages["ExamplesRepeated"]


def test_a_restart_opens_no_image(grouping, folder, tmp_path, monkeypatch):
    context = grouping(state_dir=tmp_path / "state")
    before = split(context, folder)
    monkeypatch.delattr(Image, "open")
    assert split(context, folder) == before


def test_a_later_image_joins_two_groups_however_far_apart_their_files_are():
    random = np.random.default_rng(0)
    hashes = {f"other{number}": random.bytes(32).hex() for number in range(600)}
    left, between, right = (f"{2**ones - 1:064x}" for ones in (0, 50, 100))
    hashes = {"left": left, "right": right, **hashes, "between": between}
    assert find_near_duplicates(hashes, dict.fromkeys(hashes, 0)).groups == [["left", "right", "between"]]


def test_a_misspelt_value_is_refused(make_context, folder):
    with pytest.raises(ValueError, match="nearDuplicates is 'true'; it must be together or ignored"):
        split(replace(make_context(), parameters={"nearDuplicates": "true"}), folder)
