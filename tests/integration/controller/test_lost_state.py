"""The controller's part in the warnings about the state of learners."""

from metisfl.proto.v1 import controller_pb2 as pb


async def test_a_learner_is_told_that_it_has_contributed_also_by_the_next_controller(training, served):
    learner = {"entrypoint": "any:Class", "partitions": 2}
    async with training(learner=learner) as (_, (player,), (task,)):
        await player.delivers(task)
        await player.task("TRAIN")
    async with served(learnerGroups=[{"name": "a", "replicas": 2}], learner=learner) as table:
        assert not (await table.player("a-1").join()).has_contributed
        assert (await table.player("a-0").join()).has_contributed


async def test_only_a_group_in_pods_that_has_not_trained_needs_storage(training, served):
    learner = {"entrypoint": "any:Class", "partitions": 4}
    async with training(learner=learner) as (_, (player,), (task,)):
        await player.delivers(task)
        await player.task("TRAIN")
    groups = [{"name": "a", "replicas": 2}, {"name": "new"}, {"name": "judge", "role": "Evaluator"}]
    groups.append({"name": "site", "external": True, "maxLearners": 1})
    async with served(learnerGroups=groups, learner=learner) as table:
        names = ("a-0", "a-1", "new-0", "judge-0", "site-0")
        assert [name for name in names if (await table.player(name).join()).needs_storage] == ["new-0"]


async def test_a_new_pod_withdraws_the_risk_but_not_the_loss(training):
    async with training() as (table, (player,), _):
        sent = [pb.LearnerWarning(reason=reason) for reason in ("LearnerStateAtRisk", "LearnerStateLost")]
        await player.tell(pb.LearnerMessage(heartbeat=pb.Heartbeat(), warnings=sent))
        await table.until_status(lambda status: len(status["warnings"]) == 2)
        await player.join()
        assert [each["reason"] for each in (await table.status())["warnings"]] == ["LearnerStateLost"]
