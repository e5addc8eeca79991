"""Runs the handlers and the sink function for a cluster."""
# flake8: noqa

import carts
import catalogs
import deliveries
import subscriptions
import tills

# [START main]
import orders  # importing a module adds its kinds to the app
from store import app

if __name__ == "__main__":  # multiprocessing imports this file in its processes
    app.run()
# [END main]
