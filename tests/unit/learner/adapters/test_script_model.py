"""What the module of a script sends, and what is refused because it would silently stay local."""

import pytest
import torch
from torch import nn

from metisfl_learner.adapters.torch.script_model import ScriptModule


def network() -> nn.Module:
    model = nn.Sequential(nn.Linear(3, 3), nn.BatchNorm1d(3))
    model[0].bias.requires_grad_(False)
    return model


def step(model: nn.Module, optimizer: torch.optim.Optimizer) -> None:
    model(torch.randn(4, 3)).pow(3).sum().backward()
    optimizer.step()


def test_names_have_no_wrappers_and_only_the_models_steps_count():
    model, other = network(), network()
    module = ScriptModule(nn.DataParallel(model), "trainable")
    assert (module.sent[:2], module.frozen) == (["0.weight", "1.weight"], ["0.bias"])
    assert module.not_trainable == ["1.running_mean", "1.running_var", "1.num_batches_tracked"]
    own, foreign = (torch.optim.SGD(each.parameters(), lr=0.1) for each in (model, other))
    module.begin_training()
    for arguments in ((model, own), (model, own), *[(other, foreign)] * 3):
        step(*arguments)
    assert module.end_training()[0] == 2


def test_evaluation_keeps_modes_and_random_numbers():
    model = network()
    model[1].eval()
    before = torch.get_rng_state()
    with ScriptModule(model, "all").evaluating():
        assert not model.training
        torch.rand(1)
    assert (model.training, model[1].training) == (True, False)
    assert torch.equal(before, torch.get_rng_state())


def test_master_weights_are_refused():
    model = network()
    module, master = ScriptModule(model, "trainable"), model[0].weight.detach().clone()
    module.begin_training()
    master.grad = torch.ones_like(master)
    torch.optim.SGD([master], lr=0.1).step()
    model[0].weight.data.copy_(master)
    with pytest.raises(ValueError, match=r"'0\.weight' but other tensors, such as float32 master weights"):
        module.end_training()


def test_a_frozen_parameter_that_is_trained_later_is_refused():
    model = network()
    module = ScriptModule(model, "trainable")
    module.begin_training()
    model[0].bias.data += 1
    with pytest.raises(ValueError, match=r"'0\.bias' needed no gradient.*send='all'"):
        module.end_training()


def test_weights_of_deepspeed_are_refused():
    model = network()
    model[0].weight.ds_id = 0
    with pytest.raises(ValueError, match="sharded by FSDP1 or DeepSpeed"):
        ScriptModule(model, "trainable")


def test_the_global_model_replaces_the_whole_copies_that_fsdp2_keeps_after_an_evaluation():
    from torch.distributed.fsdp import fully_shard

    torch.distributed.init_process_group("gloo", store=torch.distributed.HashStore(), rank=0, world_size=1)
    try:
        module = ScriptModule(model := fully_shard(nn.Linear(2, 1, bias=False)), "trainable")
        for value in (1, 2):
            module.load({"weight": torch.full((1, 2), float(value)).numpy()})
            with module.evaluating(), torch.no_grad():
                assert model(torch.ones(2)).item() == 2 * value
        assert [array.tolist() for array in module.arrays(module.sent)] == [[[2, 2]]]
    finally:
        torch.distributed.destroy_process_group()
