"""The driver with which `mesh test` runs pytest: python -c DRIVER MARK SEAT COUNT [FILE NAME]… ARGUMENT…

With a COUNT of 0, it lists the tests. Otherwise, it collects all of them, and runs those with a NAME. An empty FILE is
the previous one, and so is `+`, for a test that is tied to the previous one, and `|`, for the first test of another
lane. Lanes run at the same time. SEAT has the number of each lane among all that run at once, their maximum, the id of
the run, and the seconds after which a lane leaves its other tests to further commands.

| in place of MARK | effect |
|---|---|
| --one-piece=SECONDS | an ordinary session runs the tests, or all with a COUNT of 0; SECONDS limits each, unless 0 |
| --merge=FILE | no test runs, and the parts in FILE become reports |
| --outline | prints the fingerprints of the sources on standard input |
"""
