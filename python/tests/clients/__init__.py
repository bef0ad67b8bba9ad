"""The suite that every client runs. See README.md."""
