"""Plans that change the set of members: bootstrap, scaling, replacement and forced quorum."""
