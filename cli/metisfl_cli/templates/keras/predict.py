"""Use the trained model on a site that took no part: python predict.py RUN_FOLDER_OR_MODEL"""

import sys

from metisfl import open_model, read_model
from metisfl_learner.adapters.keras import load_weights

# Inside of this block, imports give the code that made the model, even if you have edited it since.
with open_model(sys.argv[1]) as file:
    from learner import build_model, load_data

    model = build_model()
    load_weights(model, read_model(file))
    x, y = load_data(site=1000)
    predicted = model.predict(x, verbose=0).argmax(axis=1)
    print(f"{(predicted == y).mean():.0%} of {len(y)} new points are right")
