"""Use the trained model on a site that took no part: python predict.py RUN_FOLDER_OR_MODEL"""

import sys

import torch
from learner import build_model, load_data
from safetensors.torch import load_file

from metisfl import find_model

model = build_model()
model.load_state_dict(load_file(find_model(sys.argv[1])))
model.eval()
notes = load_data(site=1000)
with torch.no_grad():
    predicted = [model(torch.tensor([note["input_ids"]])).logits.argmax().item() for note in notes]
right = sum(label == note["labels"] for label, note in zip(predicted, notes, strict=True))
print(f"{right / len(notes):.0%} of {len(notes)} new notes are right")
