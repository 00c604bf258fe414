"""How the controller sums a round's updates: one module for each scheme, behind `interface.Summation`."""
