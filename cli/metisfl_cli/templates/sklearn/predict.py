"""Use the trained model on a site that took no part: python predict.py RUN_FOLDER_OR_MODEL"""

import sys

from metisfl import open_model, read_model
from metisfl_learner.adapters.sklearn import load_model

# Inside of this block, imports give the code that made the model, even if you have edited it since.
with open_model(sys.argv[1]) as file:
    from learner import build_model, load_data

    x, y = load_data(site=1000)
    model = load_model(build_model(), read_model(file), x, classes=[0, 1])
    print(f"{model.score(x, y):.0%} of {len(y)} new points are right")
