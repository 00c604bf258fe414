"""Write a mask for each volume: python predict.py RUN_FOLDER VOLUME_OR_FOLDER OUTPUT_FOLDER"""

import sys
from pathlib import Path

import nibabel
import numpy as np
import torch
from monai import transforms
from monai.data import MetaTensor
from safetensors.torch import load_file

from metisfl import open_model

if len(sys.argv) != 4:
    sys.exit(__doc__)
run, source, output = map(Path, sys.argv[1:])

# Inside of this block, imports give the code that made the model, even if you have edited it since.
with open_model(run) as weights, torch.no_grad():
    from learner import build_model, find_volumes, preparation, segment

    files = [source] if source.is_file() else find_volumes(source)
    if not files:
        sys.exit(f"{source} has no NIfTI files")
    if existing := [file.name for file in files if (output / file.name).exists()]:
        sys.exit(f"{output} already has {existing[0]}; choose another output folder")
    output.mkdir(parents=True, exist_ok=True)

    model = build_model().eval()
    model.load_state_dict(load_file(weights))
    prepare = transforms.Compose(preparation(["image"]))
    for file in files:
        image = prepare({"image": file})["image"]
        logits = MetaTensor(segment(model, image.as_tensor()[None])[0], affine=image.affine)
        # The preparation may have turned or resized the volume, so return to the voxels of the file.
        logits = transforms.ResampleToMatch()(logits, transforms.LoadImage(ensure_channel_first=True)(file))
        mask = logits.argmax(0).numpy().astype(np.uint8)
        scan = nibabel.load(file)
        nibabel.save(nibabel.Nifti1Image(mask, scan.affine, scan.header, dtype=np.uint8), output / file.name)
        print(output / file.name)
