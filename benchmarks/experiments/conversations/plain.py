"""Fine-tunes the project's adapter with TRL: python -m benchmarks.experiments.conversations.plain BASE FOLDER STEPS N

The folder has train.jsonl and test.jsonl, and gets the adapter. The trainer evaluates before the first step, and N
times afterwards. It has the project's batch size and the learning rate of a single site, and otherwise its own
defaults, apart from those that would slow a CPU down.
"""

import sys
from pathlib import Path

BATCH_SIZE = 8


def train(base: str, folder: Path, steps: int, evaluations: int) -> None:
    from datasets import load_dataset
    from peft import LoraConfig
    from trl import SFTConfig, SFTTrainer

    files = {part: str(folder / f"{part}.jsonl") for part in ("train", "test")}
    data = load_dataset("json", data_files=files, cache_dir=str(folder / "cache"))
    settings = SFTConfig(
        str(folder / "trainer"),
        max_steps=steps,
        per_device_train_batch_size=BATCH_SIZE,
        learning_rate=0.0003,
        eval_strategy="steps" if evaluations else "no",
        eval_steps=steps // max(1, evaluations),
        eval_on_start=bool(evaluations),
        save_strategy="no",
        report_to="none",
        use_cpu=True,
        bf16=False,
        gradient_checkpointing=False,
        model_init_kwargs={"dtype": "float32"},
    )
    adapter = LoraConfig(task_type="CAUSAL_LM", r=16, lora_alpha=32, target_modules="all-linear")
    trainer = SFTTrainer(base, settings, train_dataset=data["train"], eval_dataset=data["test"], peft_config=adapter)
    trainer.train()
    trainer.save_model(str(folder / "adapter"))


if __name__ == "__main__":
    train(sys.argv[1], Path(sys.argv[2]), int(sys.argv[3]), int(sys.argv[4]))
