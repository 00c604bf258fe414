"""Use the trained model: python predict.py RUN_FOLDER_OR_MODEL IMAGE_OR_FOLDER..."""

import sys
from pathlib import Path

import metisfl

if len(sys.argv) < 3:
    sys.exit(__doc__)
try:
    # The project's code is only used if the model comes without a copy of its own.
    metisfl.predict(sys.argv[1], sys.argv[2:], sys.stdout, project=Path(__file__).parent)
except metisfl.PredictionError as error:
    sys.exit(str(error))
