"""Makes the plot scripts a package, so that mypy can distinguish them from the benchmarks that have the same names."""
