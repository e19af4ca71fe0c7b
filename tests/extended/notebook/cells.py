"""A notebook. It prints its results, and in the last cell the host names of the calls that have needed files."""

import os
from pathlib import Path

import dask.dataframe
import joblib
import mesh
import mesh.joblib
import pandas as pd
import scoring
from sklearn.datasets import load_iris
from sklearn.ensemble import RandomForestClassifier
from sklearn.model_selection import GridSearchCV

is_plain = Path.cwd().name == "plain"
each, backend, scheduler = (map, "loky", "sync") if is_plain else (mesh.map, "mesh", mesh.Executor())
flowers = load_iris(as_frame=True).frame.set_axis([*"abcd", "kind"], axis=1)
flowers.to_csv("data.csv", index=False)
flowers.to_parquet("data.parquet")
hosts = set()


def show(results):
    for host, value in results:
        hosts.add(host)
        print(value)


# %%
def mean(column):
    return os.uname().nodename, scoring.score(pd.read_csv("data.csv")[column].mean())


show(each(mean, "ab"))

# %% An edit of the data, and one of a module under autoreload.
flowers[:120].to_csv("data.csv", index=False)
show(each(mean, "a"))
Path("scoring.py").write_text("def score(x):\n    return x + 100\n")

# %%
show(each(mean, "a"))


# %% Machine code opens this file.
def rows(kind):
    import pyarrow.parquet

    return os.uname().nodename, pyarrow.parquet.ParquetFile(f"data.{kind}").metadata.num_rows


show(each(rows, ["parquet"]))

# %%
search = GridSearchCV(RandomForestClassifier(10, random_state=0), {"max_depth": [1, 2, 4]}, cv=3, n_jobs=2)
with joblib.parallel_config(backend):
    search.fit(flowers[[*"abcd"]], flowers.kind)
print(search.best_params_, search.cv_results_["mean_test_score"].tolist())


# %%
@joblib.Memory("cache", verbose=0).cache
def token(_):
    return os.uname().nodename, os.urandom(8)


first = token(0)
with joblib.parallel_config(backend, n_jobs=2):
    tokens = joblib.Parallel()(joblib.delayed(token)(number) for number in range(2))
show([(tokens[1][0], tokens == [first, token(1)])])

# %%
frame = dask.dataframe.read_csv("data.csv", blocksize=1000)
print(frame.groupby("kind").a.mean().compute(scheduler=scheduler).to_dict())
located = frame.map_partitions(lambda part: pd.Series([os.uname().nodename]), meta=("host", str))
hosts.update(located.compute(scheduler=scheduler))

# %%
print(*sorted(hosts))
