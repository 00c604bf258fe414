"""Fine-tunes all weights of the language model in a folder with FSDP2: `torchrun … fsdp_trainer_script.py FOLDER`."""

import sys
from pathlib import Path

import torch
from transformers import AutoModelForCausalLM, Trainer, TrainingArguments
from transformers.distributed import DistributedConfig

from metisfl_learner import script

folder = script.context().state_dir or Path("alone")
settings = {"max_steps": 6, "per_device_train_batch_size": 2, "learning_rate": 0.002, "warmup_steps": 2}
settings |= {"train_sampling_strategy": "sequential", "adam_epsilon": 1e-4}
arguments = TrainingArguments(str(folder), use_cpu=True, report_to="none", save_strategy="no", **settings)
model = AutoModelForCausalLM.from_pretrained(sys.argv[1], distributed_config=DistributedConfig(fsdp_size=2))
site = script.context().partition.index
rows = [{"input_ids": ids, "labels": ids} for ids in torch.load(f"{sys.argv[1]}/site-{site}.pt")]
trainer = Trainer(model, arguments, train_dataset=rows, eval_dataset=rows[:4])
script.federate(trainer)
trainer.train()
torch.save(
    {name: each.full_tensor() for name, each in model.state_dict().items()}, folder / f"{arguments.process_index}.pt"
)
torch.distributed.destroy_process_group()
