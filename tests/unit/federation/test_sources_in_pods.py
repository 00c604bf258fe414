"""However a cluster gives learners their data, every row is used exactly once."""

from collections import defaultdict
from dataclasses import astuple
from posixpath import normpath

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from metisfl.federation.groups import groups_of
from metisfl.federation.partitions import PartitionPlan
from metisfl.federation.terms import common_terms, join_response
from metisfl.spec import parse_federation
from metisfl_learner.tasks.local import local_context
from metisfl_learner.terms import Terms
from metisfl_learner.user_code.loading import EntrypointError, construct
from metisfl_operator.resources.configmap import digest_of
from metisfl_operator.resources.groups import group_federations
from metisfl_operator.resources.metadata import Owner
from tests.support.deployed import config_map_data, deployed, read_by_controller

pytestmark = pytest.mark.extended

TABLE = {"columns": [{"name": "x"}]}
OWN = "each learner has its own"


def federation(*groups, project=True, data="data/table.csv", **learner):
    learner |= {"entrypoint": "mine:Mine", "parameters": {"threads": "2"} | ({"data": data} if data else {})}
    if project:
        learner["sourceRef"] = {"name": "code"}
    spec = {"learner": learner, "table": TABLE, "learnerGroups": list(groups)}
    return parse_federation(
        {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "f"}, "spec": spec}
    )


def on_volume(volume, folder="/workspace/data", data=None, **mount):
    group = {"volumes": [{"name": "v", **volume}], "volumeMounts": [{"name": "v", "mountPath": folder, **mount}]}
    return group | ({"parameters": {"data": data}} if data else {})


def claim(name, **fields):
    return {"persistentVolumeClaim": {"claimName": name, **fields}}


def downloaded(site, **container):
    mounts = [{"name": "v", "mountPath": "/out"}]
    fetch = {"name": "fetch", "image": "curl", "args": [f"https://example.test/{site}"], "volumeMounts": mounts}
    return on_volume({"emptyDir": {}}) | {"initContainers": [fetch | container]}


def copied_from(site):
    group = downloaded("", args=["cp"], volumeMounts=[{"name": name, "mountPath": f"/{name}"} for name in "vw"])
    return group | {"volumes": [*group["volumes"], {"name": "w", **claim(site)}]}


# Each way returns a group's fields, and names the file that its learners would really find. `site` is "x" or "y".
WAYS = [
    lambda site: ({}, "the project's table"),
    lambda site: ({"parameters": {"data": "/workspace/data/table.csv"}, "image": site}, "the project's table"),
    lambda site: ({"parameters": {"data": f"{site}.csv"}}, f"{site}.csv of the project"),
    lambda site: (on_volume(claim(site)), f"claim {site}"),
    lambda site: (on_volume(claim(site, readOnly=True), "/mnt/", data="/mnt/./table.csv"), f"claim {site}"),
    lambda site: (on_volume(claim(site), "/workspace/data/table.csv", subPath="table.csv"), f"claim {site}"),
    lambda site: (on_volume(claim(site), "/data", data="../data/table.csv"), f"claim {site}"),
    lambda site: (on_volume(claim("all"), subPath=site), f"folder {site} of one claim"),
    lambda site: (on_volume(claim("all"), data=f"data/{site}/table.csv"), f"folder {site} of one claim"),
    lambda site: (
        on_volume(claim("all"), subPathExpr="$(SITE)") | {"env": [{"name": "SITE", "value": site}]},
        f"folder {site} of one claim",
    ),
    lambda site: (on_volume(claim("all"), subPathExpr="$(METISFL_POD_NAME)"), OWN),
    lambda site: (on_volume({"configMap": {"name": site}}), f"ConfigMap {site}"),
    lambda site: (on_volume({"secret": {"secretName": site}}), f"Secret {site}"),
    lambda site: (on_volume({"nfs": {"server": "nas", "path": f"/{site}"}}), f"NFS {site}"),
    lambda site: (on_volume({"nfs": {"server": "nas", "path": "/"}}, subPath=site), f"NFS {site}"),
    lambda site: (on_volume({"hostPath": {"path": "/srv"}}) | {"nodeSelector": {"site": site}}, f"node {site}"),
    lambda site: (downloaded(site), f"download {site}"),
    lambda site: (downloaded(site, name="other") | {"nodeSelector": {"gpu": "1"}}, f"download {site}"),
    lambda site: (copied_from(site), f"copy of {site}"),
    lambda site: ({"image": site, "parameters": {"data": "/opt/table.csv"}}, f"image {site}"),
    lambda site: (on_volume(claim(site), "/workspace", data="s3://bucket/table.csv"), "the bucket"),
    lambda site: ({"external": True}, OWN),
]
provided = st.builds(lambda way, site: way(site), st.sampled_from(WAYS), st.sampled_from("xy"))
sized = st.tuples(provided, st.integers(1, 3))


def groups_and_files(drawn, first=0):
    groups, files = [], {}
    for number, ((fields, file), size) in enumerate(drawn, first):
        groups.append({"name": f"g{number}", **fields, "maxLearners" if fields.get("external") else "replicas": size})
        files |= {(f"g{number}", ordinal): (number, ordinal) if file == OWN else file for ordinal in range(size)}
    return groups, files


def terms_of(sources, group, ordinal=0):
    return join_response(common_terms(sources.spec), sources, group, ordinal)


def place_of(sources, group, ordinal=0):
    terms = terms_of(sources, group, ordinal)
    place = terms.source_partitions.get("data", terms.partition)
    return place.index, place.count


def assert_every_row_is_used_once(sources, files):
    places = defaultdict(list)
    for learner, file in files.items():
        places[file].append(place_of(sources, *learner))
    for file, found in places.items():
        assert sorted(found) == [(index, len(found)) for index in range(len(found))], file


@settings(max_examples=150, derandomize=True)
@given(st.lists(sized, min_size=1, max_size=4), provided)
def test_every_row_is_used_once(drawn, of_evaluator):
    groups, files = groups_and_files(drawn)
    (evaluator,), evaluated = groups_and_files([(of_evaluator, 1)], first=9)
    found = federation(*groups, evaluator | {"role": "Evaluator"})
    sources = deployed(found)
    assert_every_row_is_used_once(sources, files)

    # An evaluator may be left in doubt, and then warns. It is never told something wrong.
    answers = terms_of(sources, "g9").trained_on
    path = normpath(sources.parameters["g9"]["data"])
    if evaluated["g9", 0] in files.values():
        assert answers[path] is True
    else:
        assert answers.get(path) is not True


@settings(max_examples=150, derandomize=True)
@given(st.lists(sized, min_size=1, max_size=3), st.lists(sized, min_size=1, max_size=2))
def test_sites_with_their_own_data_can_be_added_and_nothing_changes_for_the_others(first, later):
    groups, files = groups_and_files(first)
    sources = deployed(federation(*groups))
    for number, drawn in enumerate(later, len(first)):
        before = {learner: terms_of(sources, *learner) for learner in files}
        (added,), added_files = groups_and_files([drawn], first=number)
        edited = deployed(federation(*groups, added), PartitionPlan.parse(sources.plan.text()))
        for learner, terms in before.items():
            now = terms_of(edited, *learner)
            assert (now.partition, place_of(edited, *learner)) == (terms.partition, place_of(sources, *learner))

        if set(added_files.values()) & set(files.values()):
            assert edited.short_of_partitions == {added["name"]: 0}
            continue
        assert edited.short_of_partitions == {}
        assert not edited.moves([f"{group}-{ordinal}" for group, ordinal in files], sources.plan, sources.division)
        groups, files, sources = [*groups, added], files | added_files, edited
        assert_every_row_is_used_once(sources, files)
        assert len({terms_of(sources, *learner).partition.index for learner in files}) == len(files)


def places_of_all_learners(found):
    sources = deployed(found)
    places = [place for below in groups_of(found, sources).values() for place in places_of_all_learners(below)]
    for group in found.spec.learner_groups:
        if group.aggregator is None:
            places += [place_of(sources, group.name, ordinal) for ordinal in range(group.replicas)]
    return places


aggregators = st.fixed_dictionaries({"learners": st.integers(1, 3), "levels": st.lists(st.integers(1, 2), max_size=1)})


@settings(max_examples=40, derandomize=True)
@given(st.lists(st.tuples(st.integers(1, 2), st.none() | aggregators), min_size=1, max_size=3))
def test_learners_with_and_without_aggregators_divide_a_file_by_the_same_count(shapes):
    groups = [
        {"name": f"g{number}", "replicas": replicas, **({"aggregator": aggregator} if aggregator else {})}
        for number, (replicas, aggregator) in enumerate(shapes)
    ]
    places = places_of_all_learners(federation(*groups))
    assert sorted(places) == [(index, len(places)) for index in range(len(places))]


def test_a_group_gets_its_range_of_partitions():
    found = federation({"name": "a", "aggregator": {"learners": 2}}, {"name": "b"})
    (below,) = group_federations(Owner("f", "lab", "u-1"), found, deployed(found))
    assert below["spec"]["parent"]["sourcePartitions"]["data"] == {"index": 0, "count": 3, "size": 2}


def own_claims(*names, **fields):
    return [{"name": name, **on_volume(claim(name)), **fields} for name in names]


def test_an_added_site_lets_the_others_keep_their_instances():
    before = deployed(federation(*own_claims("a", "b")))
    after = deployed(federation(*own_claims("a", "b", "c")), before.plan)
    assert terms_of(after, "a") == terms_of(before, "a")


def test_a_group_cannot_grow_on_data_that_is_divided_but_an_external_one_can():
    def groups(size):
        return *own_claims("a", replicas=size), {"name": "b", "external": True, "maxLearners": size}

    after = deployed(federation(*groups(3)), deployed(federation(*groups(1))).plan)
    assert after.short_of_partitions == {"a": 1}
    assert [terms_of(after, "b", ordinal).partition.index for ordinal in range(3)] == [1, 2, 3]


def test_an_added_site_that_is_later_given_the_common_file_divides_it():
    plan = deployed(federation({"name": "a"}, *own_claims("b")), deployed(federation({"name": "a"})).plan).plan
    sources = deployed(federation({"name": "a"}, {"name": "b"}), plan)
    assert [place_of(sources, name) for name in "ab"] == [(0, 2), (1, 2)]


def test_an_added_site_is_told_of_a_further_source_that_the_others_divide():
    groups = own_claims("a", "b", "c", parameters={"table": "shared.csv"})
    sources = deployed(federation(*groups), deployed(federation(*groups[:2])).plan)
    assert "table" in terms_of(sources, "c").possibly_shared
    assert "data" not in terms_of(sources, "c").possibly_shared
    assert not terms_of(sources, "a").possibly_shared


def test_an_added_site_cannot_take_a_slice_of_common_data():
    sources = deployed(federation(*own_claims("a", "b")), deployed(federation(*own_claims("a"))).plan)
    context = local_context(Terms.of(terms_of(sources, "b")), {})
    assert astuple(context.partition_of("data/table.csv")) == (0, 1)
    with pytest.raises(EntrypointError, match="this site was added after the data was divided"):
        construct("mine:Mine", lambda site: range(9)[site.partition.index :: site.partition.count], context)


def test_the_only_site_uses_all_of_its_volume_although_partitions_are_reserved():
    assert place_of(deployed(federation(*own_claims("a"), partitions=5)), "a") == (0, 1)


def test_a_folder_differs_if_other_volumes_are_mounted_inside_of_it():
    groups = [{"name": name, **on_volume(claim(site), "/workspace/data/train")} for name, site in ("ax", "by", "cy")]
    sources = deployed(federation(*groups, data="data"))
    assert [place_of(sources, name) for name in "abc"] == [(0, 1), (0, 2), (1, 2)]


@pytest.mark.parametrize(("fields", "is_trained_on"), [(own_claims("e")[0], False), (own_claims("a")[0], True)])
def test_an_evaluator_knows_whether_learners_train_on_its_volume(fields, is_trained_on):
    sources = deployed(federation(*own_claims("a", "b"), fields | {"name": "e", "role": "Evaluator"}))
    assert terms_of(sources, "e").trained_on["data/table.csv"] is is_trained_on
    context = local_context(Terms.of(terms_of(sources, "e")), {})
    assert context.is_trained_on("./data/table.csv") is is_trained_on
    assert context.is_trained_on("unknown.csv")


def test_images_may_hold_copies_of_one_file_unless_each_group_names_it():
    def sources(**fields):
        groups = [{"name": name, "image": name, **fields} for name in "abe"]
        return deployed(federation(*groups[:2], groups[2] | {"role": "Evaluator"}, project=False))

    assert place_of(sources(), "a") == (0, 1)
    assert "data" in terms_of(sources(), "a").possibly_shared
    assert "data" not in terms_of(sources(parameters={"data": "data/table.csv"}), "a").possibly_shared
    assert "data/table.csv" not in terms_of(sources(), "e").trained_on


def test_only_groups_with_the_same_volume_repeat_rows_in_an_analysis():
    same_as_b = own_claims("b")[0] | {"name": "c"}
    assert deployed(federation(*own_claims("a", "b"), same_as_b)).sharing_data() == ["b", "c"]


def test_the_controller_gets_nothing_about_the_volumes_but_digests():
    secret = {"name": "a", **downloaded("password-1234")}
    assert "password-1234" not in str(config_map_data(federation(secret)))


def test_the_operator_recognises_the_digest_of_the_controller():
    data = config_map_data(federation(*own_claims("a", "b")), deployed(federation(*own_claims("a"))).plan)
    today = read_by_controller(data)
    assert digest_of({"data": data}) == today.digest
    assert today.plan.room("b") == 1


def mounting(name, volumes, **fields):
    """A group with these volumes, by their folders."""
    declared = [{"name": f"v{number}", **volume} for number, volume in enumerate(volumes.values())]
    mounts = [{"name": f"v{number}", "mountPath": folder} for number, folder in enumerate(volumes)]
    return {"name": name, "volumes": declared, "volumeMounts": mounts, **fields}


def contexts_of(found):
    sources = deployed(found)
    contexts = [context for below in groups_of(found, sources).values() for context in contexts_of(below)]
    for group in found.spec.learner_groups:
        if group.aggregator is None:
            terms = [Terms.of(terms_of(sources, group.name, ordinal)) for ordinal in range(group.size)]
            contexts += [local_context(each, {}) for each in terms]
    return contexts


def places_in(found, source):
    return [astuple(context.partition_of(source)) for context in contexts_of(found)]


further_mounts = st.dictionaries(
    st.sampled_from(["/cache", "/etc/settings", "/data/cache", "/data-2"]),
    st.sampled_from([claim("cache-1"), claim("cache-2"), {"configMap": {"name": "settings"}}, {"emptyDir": {}}]),
    max_size=2,
)


@settings(max_examples=60, derandomize=True)
@given(
    st.lists(st.tuples(st.sampled_from(["x", "y", None]), further_mounts, st.integers(1, 2)), min_size=2, max_size=3),
    st.sampled_from([None, "/data", "/data/table.csv"]),
)
def test_only_the_mount_that_holds_a_path_decides_who_divides_it(drawn, data):
    drawn = [("x", {}, 1), *drawn]
    groups = [
        mounting(f"g{number}", further | ({"/data": claim(site)} if site else {}), replicas=replicas)
        for number, (site, further, replicas) in enumerate(drawn)
    ]
    files = [site for site, _, replicas in drawn for _ in range(replicas)]
    expected = [(files[:number].count(file), files.count(file)) for number, file in enumerate(files)]
    assert places_in(federation(*groups, data=data), "/data/table.csv") == expected


def with_caches(*names, **fields):
    return [mounting(name, {"/common": claim("common"), "/own": claim(name)}, **fields) for name in names]


@pytest.mark.parametrize(
    ("data", "path", "count"),
    [
        (None, "/common/rows.csv", 2),
        (None, "/own/rows.csv", 1),
        pytest.param(None, "/etc/passwd", 2, id="a file of the image"),
        ("/own/rows.csv", "/common/rows.csv", 2),
        ("/own/rows.zip", "/tmp", 1),
        ("/common/rows.zip", "/own/unpacked", 2),
    ],
)
def test_each_path_of_a_learner_has_its_own_partition(data, path, count, caplog):
    assert places_in(federation(*with_caches("a", "b"), data=data), path) == [(0, count), (count - 1, count)]
    assert not caplog.text


def test_learners_behind_an_aggregator_divide_a_mount_with_the_others():
    found = federation(*with_caches("a", aggregator={"learners": 2}), *with_caches("b"), data=None)
    assert places_in(found, "/common/rows.csv") == [(0, 3), (1, 3), (2, 3)]
    assert places_in(found, "/own/rows.csv") == [(0, 2), (1, 2), (0, 1)]


def test_a_volume_is_divided_although_groups_mount_it_at_different_folders():
    found = federation(*(mounting(name, {f"/{name}": claim("common")}) for name in "ab"), data=None)
    a, b = contexts_of(found)
    assert [astuple(a.partition_of("/a/rows.csv")), astuple(b.partition_of("/b/rows.csv"))] == [(0, 2), (1, 2)]


def test_loaded_data_is_divided_despite_a_further_mount_and_gets_a_warning_if_its_volume_is_unknown(caplog):
    plain = mounting("b", {"/common": claim("common")}, replicas=2)
    assert places_in(federation(*with_caches("a"), plain, data=None), [1, 2]) == [(0, 3), (1, 3), (2, 3)]
    assert places_in(federation(*own_claims("a", "b"), data=None), [1, 2]) == [(0, 1), (0, 1)]
    assert not caplog.text
    places_in(federation(*with_caches("a", "b"), data=None), [1, 2])
    assert "the path of this site's data is unknown" in caplog.text


def test_an_added_site_is_warned_if_it_reads_a_mount_that_the_others_divide(caplog):
    plan = deployed(federation(*with_caches("a", "b"), data=None)).plan
    sources = deployed(federation(*with_caches("a", "b", "c"), data=None), plan)
    context = local_context(Terms.of(terms_of(sources, "c")), {})
    assert (context.partition_of("/own/rows.csv").count, caplog.text) == (1, "")
    context.partition_of("/common/rows.csv")
    assert "uses all of its data in /common" in caplog.text


def test_rows_move_if_another_group_begins_to_divide_a_mount():
    groups = [*with_caches("a", "b"), *own_claims("c")]
    before = deployed(federation(*groups, data=None, partitions=4))
    after = deployed(federation(*groups, *with_caches("d"), data=None, partitions=4), before.plan)
    assert after.moves(["a-0"], before.plan, before.division)
    assert not after.moves(["c-0"], before.plan, before.division)


@pytest.mark.parametrize("source", ["/common/rows.csv", [1, 2]])
def test_a_group_that_names_its_own_data_takes_no_share_of_the_default(source):
    plain = mounting("a", {"/common": claim("common")}, replicas=2)
    found = federation(plain, *with_caches("b", parameters={"data": "/own/rows.csv"}), data=None)
    assert places_in(found, source)[:2] == [(0, 2), (1, 2)]
