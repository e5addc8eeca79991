"""The app to which the other modules add their kinds."""

# [START app]
import writ

app = writ.App("store.v1", reuse_threads=True)
# [END app]
