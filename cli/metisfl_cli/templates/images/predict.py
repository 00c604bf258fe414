"""Use the trained model: python predict.py RUN_FOLDER_OR_MODEL IMAGE_OR_FOLDER..."""

import sys
from pathlib import Path

import torch
from learner import build_model, load_image
from safetensors.torch import load_file

from metisfl import find_model, read_model
from metisfl_learner.images import describe_files, find_images, find_other_files

if len(sys.argv) < 3:
    sys.exit(__doc__)
model_file = find_model(sys.argv[1])  # For a run's folder, this is the best version.
print(f"using {model_file}", file=sys.stderr)
classes = read_model(model_file).input_names.names("classes")
model = build_model(len(classes))
model.load_state_dict(load_file(model_file))
model.eval()
for path in map(Path, sys.argv[2:]):
    if skipped := find_other_files(path):
        print(f"{path}: skipped {describe_files(skipped)}", file=sys.stderr)
    files = find_images(path) if path.is_dir() else [path]
    for file in files:
        with torch.no_grad():
            scores = model(load_image(file).unsqueeze(0))[0]
        probability, label = scores.softmax(dim=0).max(dim=0)
        print(f"{file}: {classes[label]} with probability {probability:.2f}")
