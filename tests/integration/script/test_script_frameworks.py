"""Scripts with torchrun, Trainer and TRL give the results of the same training without a federation."""

import copy
import itertools
import json

import pytest

from tests.integration.script.in_processes import HERE, TWO_RANKS, federate, python

pytestmark = pytest.mark.timeout(900)


@pytest.mark.parametrize(
    ("arguments", "count", "masks"),
    [
        ("ddp", 2, False),
        pytest.param("ddp", 3, True, marks=pytest.mark.slow),
        pytest.param("fsdp", 3, False, marks=pytest.mark.slow),
        pytest.param("fsdp", 3, True, marks=pytest.mark.slow),
        pytest.param("fsdp killed", 1, False, marks=pytest.mark.slow),
    ],
)
def test_sites_with_two_ranks_equal_one_process(tmp_path, arguments, count, masks):
    torch = pytest.importorskip("torch")
    from safetensors.torch import load_file

    from tests.integration.script.ddp_script import build, data, one_epoch, sgd

    masking = {"type": "Masks", "clippingRange": "1"}
    spec = {"privacy": {"secureAggregation": masking}} if masks else {}
    kind, *fault = arguments.split()
    sites = federate(tmp_path, ["torchrun", *TWO_RANKS, str(HERE / f"{kind}_script.py"), *fault], count, **spec)
    assert (sites[0] / "killed").exists() == bool(fault)

    models = [build().double() for _ in range(count)]
    optimizers, expected = list(map(sgd, models)), build().double().state_dict()
    for _ in range(3):
        for site, model in enumerate(models):
            model.load_state_dict(expected)
            one_epoch(model, optimizers[site], *(each.double() for each in data(site)))
        shares = [(model.state_dict(), (site + 1) / sum(range(count + 1))) for site, model in enumerate(models)]
        expected = {name: sum(share * state[name] for state, share in shares) for name in expected}
    published = load_file(tmp_path / "out/model.safetensors")
    print("largest difference", max(float((published[name] - expected[name]).abs().max()) for name in expected))
    torch.testing.assert_close(published, dict(expected), atol=1e-6, rtol=0, check_dtype=False)
    saved = [file for site in sites for file in site.glob("rank-*.pt")]
    assert len(saved) == 2 * count
    for file in saved:
        torch.testing.assert_close(dict(torch.load(file)), published, atol=0, rtol=0)


@pytest.mark.slow
def test_a_trainer_continues_its_optimiser_schedule_and_order(tmp_path):
    torch = pytest.importorskip("torch")
    pytest.importorskip("peft")
    from safetensors.torch import load_file

    arguments = [str(HERE / "trainer_script.py"), "tiny"]
    python(tmp_path, *arguments)
    (site,) = federate(tmp_path, ["python", *arguments], 1, training={"steps": 2})
    adapters = [load_file(folder / "adapter/adapter_model.safetensors") for folder in (site, tmp_path / "alone")]
    torch.testing.assert_close(*adapters, atol=1e-7, rtol=0)
    assert (site / "rates.json").read_text() == (tmp_path / "alone/rates.json").read_text()


@pytest.mark.slow
def test_three_trainers_with_fsdp2_fine_tune_a_language_model_as_one_process_does(tmp_path):
    torch, transformers = pytest.importorskip("torch"), pytest.importorskip("transformers")
    from safetensors.torch import load_file

    torch.manual_seed(0)
    size = {"hidden_size": 16, "intermediate_size": 16, "num_hidden_layers": 2, "num_attention_heads": 2}
    base = transformers.LlamaForCausalLM(transformers.LlamaConfig(vocab_size=52, tie_word_embeddings=True, **size))
    base.save_pretrained(tmp_path / "base")
    texts = [torch.randint(50, (count, 6)) for count in (8, 12, 20)]
    for site, ids in enumerate(texts):
        torch.save(ids, tmp_path / f"base/site-{site}.pt")
    command = ["torchrun", *TWO_RANKS, str(HERE / "fsdp_trainer_script.py"), "base"]
    sites = federate(tmp_path, command, 3, training={"steps": 2})

    models, expected = [copy.deepcopy(base).double() for _ in texts], base.state_dict()
    optimizers = [torch.optim.AdamW(model.parameters(), eps=1e-4, weight_decay=0) for model in models]
    batches = [itertools.cycle(ids.split(4)) for ids in texts]
    for rates in ((0, 0.001), (0.002, 0.0015), (0.001, 0.0005)):
        for model, optimizer, own in zip(models, optimizers, batches, strict=True):
            model.load_state_dict(expected)
            for rate, ids in zip(rates, own, strict=False):
                optimizer.param_groups[0]["lr"] = rate
                optimizer.zero_grad()
                model(ids, labels=ids).loss.backward()
                torch.nn.utils.clip_grad_norm_(model.parameters(), 1)
                optimizer.step()
        shares = [(model.state_dict(), len(ids) / 40) for model, ids in zip(models, texts, strict=True)]
        expected = {name: sum(share * state[name] for state, share in shares) for name in expected}
    published = load_file(tmp_path / "out/model.safetensors")
    print("largest difference", max(float((published[name] - expected[name]).abs().max()) for name in expected))
    assert not any(torch.equal(published[name], each) for name, each in base.state_dict().items())
    torch.testing.assert_close(published, expected, atol=1e-6, rtol=0, check_dtype=False)
    saved = [site / f"{rank}.pt" for site in sites for rank in (0, 1)]
    assert len(saved) == 6
    for file in saved:
        torch.testing.assert_close(dict(torch.load(file)), published, atol=0, rtol=0)


@pytest.mark.slow
def test_trl_has_the_learning_rates_of_its_run_alone_and_saves_the_published_adapter(tmp_path):
    pytest.importorskip("trl")
    import torch
    from peft import AutoPeftModelForCausalLM
    from safetensors.torch import load_file

    arguments = [str(HERE / "trainer_script.py"), "trl"]
    python(tmp_path, *arguments)
    sites = federate(tmp_path, ["python", *arguments], 2, training={"steps": 2})
    published = {name: each for name, each in load_file(tmp_path / "out/model.safetensors").items() if "lora_" in name}
    assert len(sites) == 2
    assert any(each.any() for name, each in published.items() if "lora_B" in name)
    for site in sites:
        rates = json.loads((site / "rates.json").read_text())
        assert len(rates) == 6
        assert rates == json.loads((tmp_path / "alone/rates.json").read_text())
        loaded = AutoPeftModelForCausalLM.from_pretrained(site / "adapter").state_dict()
        torch.testing.assert_close({name: loaded[name] for name in published}, published, atol=0, rtol=0)
