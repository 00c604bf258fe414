"""Use the trained model on a site that took no part: python predict.py RUN_FOLDER_OR_MODEL"""

import sys

import torch
from safetensors.torch import load_file

from metisfl import open_model

# Inside of this block, imports give the code that made the model, even if you have edited it since.
with open_model(sys.argv[1]) as file:
    from learner import build_model, load_data

    model = build_model()
    model.load_state_dict(load_file(file))
    model.eval()
    notes = load_data(site=1000)
    with torch.no_grad():
        predicted = [model(torch.tensor([note["input_ids"]])).logits.argmax().item() for note in notes]
    right = sum(label == note["labels"] for label, note in zip(predicted, notes, strict=True))
    print(f"{right / len(notes):.0%} of {len(notes)} new notes are right")
