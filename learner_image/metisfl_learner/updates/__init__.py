"""Turning a trained model into an update, and the state that this keeps between rounds."""
