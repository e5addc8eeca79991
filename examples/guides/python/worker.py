"""Runs the handlers and the sink function for a cluster."""

import carts  # noqa: F401
import deliveries  # noqa: F401
import subscriptions  # noqa: F401
import tills  # noqa: F401

# [START main]
import orders  # noqa: F401 (importing a module adds its kinds to the app)
from store import app

app.run()
# [END main]
