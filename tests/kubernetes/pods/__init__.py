"""The lab: a Kubernetes cluster with four nodes and real pods on one machine. ../chart.sh is its entry point."""
