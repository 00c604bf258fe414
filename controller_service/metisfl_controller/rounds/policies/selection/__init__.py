"""Selection policies, with one module for each: which learners take part in a round. Pure."""
