"""What the figures beside Kafka share: clusters, their cost, the warm-up, loads, results, and the order of a run."""
