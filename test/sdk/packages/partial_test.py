"""The manual's recipe for a partial update keeps the fields that the caller has not set."""

import unittest
from dataclasses import dataclass, field
from typing import Annotated

import writ
from pydantic import BaseModel, Field
from writ.testing import World

app = writ.App("users.v1")


# [START patch]
class Profile(BaseModel):
    name: str = ""
    roles: list[str] = Field(default_factory=lambda: ["member"])


@dataclass
class Patch:
    changes: Annotated[Profile, 1, writ.AsJson(partial=True)]
    # [END patch]


@dataclass
class User:
    profile: Annotated[Profile, 1, writ.AsJson] = field(default_factory=Profile)


users = app.kind("user", User)


# [START patch]
@users.command
def patch(c: writ.Context, user: User, cmd: Patch) -> User:
    for name in cmd.changes.model_fields_set:
        setattr(user.profile, name, getattr(cmd.changes, name))
    return user
    # [END patch]


class Partial(unittest.TestCase):
    def test_a_patch_keeps_what_it_does_not_set(self):
        world = World(app)
        world.call(patch, "a", Patch(Profile(roles=["admin"])))
        user = world.call(patch, "a", Patch(Profile(name="new")))
        self.assertEqual(user.profile, Profile(name="new", roles=["admin"]))


if __name__ == "__main__":
    unittest.main()
