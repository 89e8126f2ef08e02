"""What scripts/check needs to run its table of steps."""
