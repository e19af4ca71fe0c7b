#!/usr/bin/env python3
"""Searches a grid of scikit-learn with two jobs, and prints the best score: BACKEND. See tests/measure/bench."""

import importlib
import sys
from typing import Any

joblib: Any = importlib.import_module("joblib")
datasets, ensemble, selection = (
    importlib.import_module(f"sklearn.{name}") for name in ("datasets", "ensemble", "model_selection")
)

if __name__ == "__main__":
    if sys.argv[1] == "mesh":
        importlib.import_module("mesh.joblib")
    grid = {"n_estimators": [30, 60, 120], "max_depth": [4, 8, None], "min_samples_leaf": [1, 4]}
    search = selection.GridSearchCV(ensemble.RandomForestClassifier(random_state=0), grid, n_jobs=2)
    with joblib.parallel_config(sys.argv[1]):
        search.fit(*datasets.load_digits(return_X_y=True))
    print(search.best_score_)
