"""What follows from a Federation's spec: its groups' federations, data partitions, terms and object names. Pure."""
