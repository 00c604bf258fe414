"""Use the trained model: python predict.py RUN_FOLDER_OR_MODEL IMAGE_OR_FOLDER..."""

import sys
from pathlib import Path

import metisfl

if len(sys.argv) < 3:
    sys.exit(__doc__)
try:
    # The project's code is only used if the model comes without a copy of its own.
    model = metisfl.load(sys.argv[1], project=Path(__file__).parent)
    for image in model.predict(sys.argv[2:]).records:
        label = image["prediction"]
        print(f"{image['example']}: {label} with probability {image[f'probability of {label}']:.2f}")
except metisfl.PredictionError as error:
    sys.exit(str(error))
