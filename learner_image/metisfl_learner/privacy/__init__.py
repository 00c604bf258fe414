"""How updates are protected before they leave the learner."""
