#!/usr/bin/python3
"""Simulates the workflows with SimGrid and prints simgrid_golden.csv: simgrid_golden.py > simgrid_golden.csv

Needs Debian's python3-simgrid 3.32. Task n of a workflow runs on host n modulo the number of hosts. Each
host executes its tasks in order on one core. Each input that a task on another host made needs one transfer
(edges, no caches). It starts when the turn of its reader has come (late), or when its maker ends, as in
SimGrid's own graphs of activities (early). Network models: transfers that do not affect each other (constant),
one link shared by all transfers (shared), one link per host and direction (star).

SimGrid's defaults are not a plain max-min model: LV08 scales latencies and bandwidths, the TCP window
limits flows, acknowledgements use bandwidth, and the precision is low. CM02 and the settings below disable
these effects.
"""

import itertools
import json
import pathlib
import subprocess
import sys

LATENCY = 1e-3
BANDWIDTH = 125e6
FLOPS = 1e9
HOSTS = {"8": [1.0] * 8, "32": [1.0] * 32, "32-unequal": [1.0 + 0.5 * (n % 4) for n in range(32)]}
NETWORKS = ["constant", "shared", "star"]
WORKFLOWS = ["epigenomics", "montage", "bwa"]
HERE = pathlib.Path(__file__).parent


def read(workflow):
    body = json.loads((HERE / "workflows" / f"{workflow}.json").read_text())["workflow"]
    runtimes = {t["id"]: t["runtimeInSeconds"] for t in body["execution"]["tasks"]}
    sizes = {f["id"]: f["sizeInBytes"] for f in body["specification"]["files"]}
    tasks = body["specification"]["tasks"]
    makers = {file: n for n, task in enumerate(tasks) for file in task["outputFiles"]}
    numbers = {task["id"]: n for n, task in enumerate(tasks)}
    return [
        {
            "work": runtimes[task["id"]],
            "parents": sorted({numbers[parent] for parent in task["parents"]}),
            "inputs": [
                (makers[file], sizes[file])
                for file in task["inputFiles"]
                if file in makers and sizes[file] > 0
            ],
        }
        for task in tasks
    ]


def simulate(workflow: str, speeds: list[float], network: str, is_early: bool) -> float:
    from simgrid import Actor, Barrier, Comm, Engine, Link, LinkInRoute, NetZone, Semaphore, this_actor

    engine = Engine(
        [
            "golden",
            "--log=root.thresh:error",
            "--cfg=network/model:CM02",
            "--cfg=network/TCP-gamma:0",
            "--cfg=network/crosstraffic:0",
            "--cfg=surf/precision:1e-12",
            "--cfg=maxmin/precision:1e-12",
        ]
    )
    tasks = read(workflow)
    zone = NetZone.create_full_zone("zone")
    hosts = [zone.create_host(f"h{n}", FLOPS * speed) for n, speed in enumerate(speeds)]

    def link(name, latency, policy=Link.SharingPolicy.SHARED):
        made = zone.create_link(name, BANDWIDTH).set_latency(latency)
        return made.set_sharing_policy(policy, None).seal()

    if network == "star":
        ways = [(link(f"up{n}", LATENCY / 2), link(f"down{n}", LATENCY / 2)) for n in range(len(hosts))]
        route = lambda a, b: [LinkInRoute(ways[a][0]), LinkInRoute(ways[b][1])]
    else:
        policy = Link.SharingPolicy.SHARED if network == "shared" else Link.SharingPolicy.FATPIPE
        one = link("one", LATENCY, policy)
        route = lambda a, b: [LinkInRoute(one)]
    for a in range(len(hosts)):
        for b in range(len(hosts)):
            if a != b:
                zone.add_route(
                    hosts[a].netpoint, hosts[b].netpoint, None, None, route(a, b), False
                )
    zone.seal()

    done = [Semaphore(0) for _ in tasks]
    children = [0] * len(tasks)
    for task in tasks:
        for parent in task["parents"]:
            children[parent] += 1
    place = lambda n: n % len(hosts)
    edges_from: list[list[tuple[int, int]]] = [[] for _ in tasks]
    for reader, task in enumerate(tasks):
        for maker, size in task["inputs"]:
            edges_from[maker].append((reader, size))
    incoming: list[list[Comm]] = [[] for _ in tasks]
    # The end of an actor would cancel the transfers that it has started.
    end = Barrier(len(hosts))

    def send(maker: int, reader: int, size: int) -> None:
        if place(maker) != place(reader):
            incoming[reader].append(Comm.sendto_async(hosts[place(maker)], hosts[place(reader)], size))

    def work(host):
        for n in range(host, len(tasks), len(hosts)):
            task = tasks[n]
            for parent in task["parents"]:
                done[parent].acquire()
            if not is_early:
                for maker, size in task["inputs"]:
                    send(maker, n, size)
            Comm.wait_all(incoming[n])
            this_actor.execute(task["work"] * FLOPS)
            if is_early:
                for reader, size in edges_from[n]:
                    send(n, reader, size)
            for _ in range(children[n]):
                done[n].release()
        end.wait()

    for n, host in enumerate(hosts):
        Actor.create(f"w{n}", host, work, n)
    engine.run()
    return Engine.clock


def main() -> None:
    if len(sys.argv) > 1:
        workflow, hosts, network, transfers = sys.argv[1:]
        print(f"{simulate(workflow, HOSTS[hosts], network, transfers == 'early'):.9f}")
        return
    print("workflow,hosts,network,transfers,makespan_s", flush=True)
    for transfers, *rest in itertools.product(["late", "early"], WORKFLOWS, HOSTS, NETWORKS):
        # SimGrid allows one engine per process.
        command = [sys.executable, __file__, *rest, transfers]
        made = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True)
        print(*rest, transfers, made.stdout.split()[-1], sep=",", flush=True)


main()
