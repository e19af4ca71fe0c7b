"""Functions that run where an observer of the main thread may miss them."""


def in_tracer(frame):
    return frame.f_code.co_name


def in_profiler(frame):
    return frame.f_code.co_name


def in_audit_hook(arguments):
    return arguments[0]


def in_thread():
    return 1


def in_child():
    return 2


def in_subinterpreter(number):
    return number * 2
