"""The driver with which `mesh test` runs pytest: python -c DRIVER MARK SEAT COUNT [FILE NAME]… ARGUMENT…

With a COUNT of 0, it lists the tests. Otherwise, it collects all of them, and runs those with a NAME. An empty NAME
stands for all tests of its FILE, and an empty FILE for the previous one. SEAT has the number of this command among all
that run at once, their maximum, the id of the run, the seconds after which it leaves its other files to further
commands, and the time limit of each test in seconds, or 0.

| in place of MARK | effect |
|---|---|
| --one-piece=SECONDS | an ordinary session runs the tests, or all with a COUNT of 0; SECONDS limits each, unless 0 |
| --merge=FILE | no test runs, and the parts in FILE become reports |
| --outline | prints the fingerprints of the sources on standard input |
"""
