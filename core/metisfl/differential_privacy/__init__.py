"""What learners and the controller share for differential privacy: secret random numbers and the accountant."""
