"""How a version is trained: one package for each kind of training, behind `interface.Training`."""
