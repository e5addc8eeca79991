"""Runs the handlers for a cluster."""

from tickets import app

if __name__ == "__main__":  # multiprocessing imports this file in its processes
    app.run()
