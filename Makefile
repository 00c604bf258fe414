# Everything a developer needs; `make help` lists it.
PYTHON ?= python3
VENV   := .venv
BIN    := $(VENV)/bin
READY  := $(VENV)/.ready
CONTROLLER := $(VENV)/.controller
RUNNABLE := $(VENV)/.runnable
ADAPTERS := $(VENV)/.adapters
TENSORFLOW := $(VENV)/.tensorflow
# Flower needs older versions of some libraries than constraints.txt has.
FLOWER := $(VENV)/flower
# MLflow's server and TensorBoard, for tests only.
TRACKING := $(VENV)/tracking
# Runs and tests import few of the installed modules, and compiling all of them takes longer than installing them.
INSTALL := $(BIN)/python -m pip install --quiet --no-compile
PYTEST := $(BIN)/python -m pytest
# Tests often wait for processes, so three run at a time. tests/support/ordering.py starts the long ones first.
SIDE_BY_SIDE := --numprocesses 3 --dist worksteal
# Unit tests keep a processor busy, and each further worker would import all of them again.
TWO_WORKERS := --numprocesses 2 --dist worksteal
# Targets select tests by folder and marker. tests/unit/test_targets.py fails if a test belongs to none.
UNIT_TESTS := tests/unit tests/charts
WITHOUT_EXTENDED := -p tests.support.extended_files -m "not extended and not slow"
PROCESS_TESTS := tests/integration tests/combinations tests/promises tests/faults tests/tracking
# Naming the files saves importing all others.
WITH_QUICK_TESTS = $(sort $(shell grep -rlF --include='test_*.py' mark.quick $(PROCESS_TESTS)))
ADAPTER_TESTS := tests/frameworks tests/conformance
# Files that are named after JAX, Keras, Flower or QLoRA need a process or packages of their own.
tests_of = $(wildcard $(ADAPTER_TESTS:%=%/test_$(1)*.py))
MAIN_ADAPTER_TESTS := $(ADAPTER_TESTS) $(patsubst %,--ignore-glob '*/test_%*.py',jax keras flower qlora)
# The operator is also tested with the oldest Kubernetes that it supports.
OLDEST := $(abspath $(VENV))/oldest
# Without cached bytecode, each of the tests' many processes would compile the project again.
unexport PYTHONDONTWRITEBYTECODE
CODE   := core analytics operator controller_service learner_image driver site_service simulation cli benchmarks tests examples hack/_cluster hack/cluster hack/images hack/release hack/docs_links.py hack/requirements hack/torch-index hack/check-python hack/_generate hack/manifests hack/dashboards hack/chart-readme hack/api-docs hack/settings-docs hack/site-docs hack/command-docs hack/metrics-docs hack/pod-schema hack/image-packages hack/python-docs hack/compatibility-docs hack/screenshots hack/_coverage hack/line-coverage

.DEFAULT_GOAL := help
.PHONY: help venv run apiserver kernels test first-checks quick-unit quick-processes test-full test-gpu has-gpu gpu-commands gpu-adapters lint lint-macos format unit adapters main-adapters jax-adapter keras-adapter flower-adapter tracking frameworks examples ray extended processes processes-together processes-alone outcomes slow-outcomes slow slow-share coverage earlier-xgboost oldest-kubernetes newest-python lowest-versions integration charts browser e2e e2e-together e2e-alone e2e-manual e2e-nodes kind images docs release cluster-up cluster-down protos crd generate bench bench-compare bench-report clean

##@ Everyday

run: $(if $(wildcard $(READY)),$(READY),$(RUNNABLE)) ## Train the digits federation on this machine, and install only what that needs
	$(BIN)/metisfl run examples/digits/federation.yaml

# EXTENDED=1 adds the tests of `make extended`, so that CI collects the unit tests only once.
test: ## Lint, types, unit and chart tests, and one real run of each kind (five minutes after the installation)
	$(MAKE) --no-print-directory --jobs 1 first-checks quick-unit

# The steps are targets, so that `make --keep-going` runs all of them. The kernels compile during the installation, and
# mypy works while the real runs wait. If nothing needs to be installed, mypy starts beside the kernels.
first-checks:
	$(MAKE) --no-print-directory --jobs 2 venv apiserver kernels lint quick-processes

quick-unit: $(READY)
	$(PYTEST) $(TWO_WORKERS) $(if $(EXTENDED),-m "not slow",$(WITHOUT_EXTENDED)) $(UNIT_TESTS)

quick-processes: $(READY) apiserver kernels
	$(PYTEST) $(TWO_WORKERS) -m "quick and not slow" $(WITH_QUICK_TESTS)

lint: $(READY) ## ruff, mypy, import rules
	$(BIN)/ruff format --check $(CODE)
	$(BIN)/ruff check $(CODE)
	$(BIN)/lint-imports hack/import-contracts.toml
	$(BIN)/mypy

format: $(READY) ## Format the code
	$(BIN)/ruff format $(CODE)
	$(BIN)/ruff check --fix $(CODE)

generate: $(READY) protos crd ## Write every generated file: stubs, CRD, reference pages, manifests, dashboards, the charts' pages
	$(BIN)/python hack/dashboards
	$(BIN)/python hack/manifests
	$(BIN)/python hack/chart-readme
	$(BIN)/python hack/settings-docs
	$(BIN)/python hack/site-docs
	$(BIN)/python hack/command-docs
	$(BIN)/python hack/metrics-docs
	$(BIN)/python hack/pod-schema
	$(BIN)/python hack/image-packages
	$(BIN)/python hack/python-docs
	$(BIN)/python hack/compatibility-docs

help: ## Show the targets
	@awk -F ':.*## ' '/^##@ / {printf "\n%s\n", substr($$0, 5)} /^[a-z0-9-]+:.*## / {printf "  %-18s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

##@ Tests that CI also runs

extended: $(READY) ## The costly unit tests that `make test` leaves out
	$(PYTEST) $(TWO_WORKERS) -m "extended and not slow" $(UNIT_TESTS)

processes: $(READY) apiserver ## The tests with real processes or an API server that `make test` leaves out
	$(MAKE) --no-print-directory --jobs 1 processes-together processes-alone

processes-together: $(READY)
	$(PYTEST) $(SIDE_BY_SIDE) -m "not quick and not slow and not alone" $(PROCESS_TESTS)

processes-alone: $(READY)
	$(PYTEST) -m "alone and not slow" $(shell grep -rl --include 'test_*.py' mark.alone $(PROCESS_TESTS))

adapters: main-adapters jax-adapter keras-adapter flower-adapter ## Test the adapters for PyTorch, JAX, Keras, Lightning, Transformers and Flower

# Keras runs on PyTorch here, which is installed anyway: TensorFlow takes 1.4 GB.
main-adapters: $(ADAPTERS)
	KERAS_BACKEND=torch $(PYTEST) -m "not slow" $(MAIN_ADAPTER_TESTS)

keras-adapter: $(ADAPTERS)
	KERAS_BACKEND=torch $(PYTEST) -m "not slow" $(call tests_of,keras)

# These tests would spend most of their time on optimising tiny programs.
QUICK_XLA := --xla_backend_optimization_level=0

jax-adapter: $(ADAPTERS)
	XLA_FLAGS='$(QUICK_XLA)' $(PYTEST) -m "not slow" $(call tests_of,jax)

flower-adapter: $(ADAPTERS)
	$(FLOWER)/bin/python -m pytest -m "not slow" $(call tests_of,flower)

outcomes: $(READY) ## Check that federations learn as much as a plain training loop
	$(PYTEST) $(TWO_WORKERS) -m "not slow" tests/outcomes

browser: $(READY) ## The report in a real browser
	$(BIN)/python -m pytest -m "not slow" tests/browser

e2e: $(READY) ## Real pods: METISFL_TEST_KUBECONFIG's cluster, or hack/cluster
	$(MAKE) --no-print-directory --jobs 1 e2e-together e2e-alone

# These tests spend most of their time waiting for pods.
e2e-together: $(READY)
	$(PYTEST) --numprocesses 4 --dist worksteal -m "not slow and not alone" tests/cluster

e2e-alone: $(READY)
	$(PYTEST) -m "not slow and alone" tests/cluster

# The manual's commands for clusters. They are slow, so only hack/kind and test-full run them.
e2e-manual: $(READY)
	$(PYTEST) -m slow tests/cluster/federations/test_commands_in_docs.py

# The same holds for most tests of lost nodes.
e2e-nodes: $(READY)
	$(PYTEST) -m slow tests/cluster/federations/test_lost_nodes.py

COMMIT ?= $(shell git rev-parse HEAD)

slow-share: $(READY) apiserver ## One share of the slow tests, chosen by the hash of HEAD or of COMMIT=1a2b3c4
	$(PYTEST) $(SIDE_BY_SIDE) -p tests.support.rotation --commit=$(COMMIT) --verbose -m slow tests

##@ Parts of these tests

unit: $(READY) kernels ## The unit and chart tests of `make test` and `make extended`, in one run
	$(PYTEST) $(TWO_WORKERS) -m "not slow" $(UNIT_TESTS)

charts: $(READY) ## The Helm chart and the plain manifests
	$(BIN)/python -m pytest tests/charts

integration: $(READY) ## Real processes on loopback
	$(BIN)/python -m pytest -m "not slow" tests/integration

##@ Further tests

test-full: test lint-macos extended processes outcomes browser tracking frameworks examples slow-outcomes ray e2e slow earlier-xgboost oldest-kubernetes newest-python lowest-versions ## All tests (hours)

# It installs nothing, because the builds of PyTorch and JAX must match the machine's driver.
test-gpu: ## The templates and the adapters on an NVIDIA GPU, compared with the CPU: VENV=an environment for CUDA
	$(MAKE) --no-print-directory --keep-going --jobs 2 --output-sync gpu-commands gpu-adapters

has-gpu:
	@$(BIN)/python -m tests.support.devices

ON_GPU := METISFL_TEST_DEVICE=cuda KERAS_BACKEND=torch XLA_PYTHON_CLIENT_PREALLOCATE=false OMP_NUM_THREADS=1
GPU_WORKERS ?= 12

gpu-commands: has-gpu
	$(ON_GPU) $(PYTEST) --numprocesses $(GPU_WORKERS) --dist worksteal tests/gpu

gpu-adapters: has-gpu
	$(ON_GPU) $(PYTEST) $(SIDE_BY_SIDE) -k "second_device or 16_bits or large_state or large_optimizer_state" \
		$(foreach name,torch lightning transformers keras jax,$(call tests_of,$(name))) \
		tests/unit/learner/adapters tests/unit/learner/tasks/test_large_optimizer_state.py

slow: $(READY) apiserver ## Tests marked as slow, such as all pairs of features and 300 seeds of faults
	$(PYTEST) -m slow $(addprefix --ignore ,$(ADAPTER_TESTS) tests/examples tests/gpu tests/integration/script tests/outcomes tests/tracking) tests

slow-outcomes: $(ADAPTERS) ## `make outcomes` for more options, the other adapters and a pretrained model
	$(PYTEST) -m slow tests/outcomes
	$(FLOWER)/bin/python -m pytest -k flower tests/outcomes/test_adapters.py

frameworks: $(TENSORFLOW) adapters ## `make adapters` with TensorFlow, bitsandbytes, TRL and a pretrained model
	KERAS_BACKEND=torch $(PYTEST) -m slow $(MAIN_ADAPTER_TESTS)
	KERAS_BACKEND=torch $(PYTEST) -m slow $(call tests_of,keras)
	$(PYTEST) -m slow $(call tests_of,jax)
	$(FLOWER)/bin/python -m pytest -m slow $(call tests_of,flower)
	$(PYTEST) $(call tests_of,qlora) tests/integration/script
	$(FLOWER)/bin/python -m pytest -k flwr tests/integration/confinement/test_confined_studies.py
	for backend in tensorflow jax; do \
		KERAS_BACKEND=$$backend $(PYTEST) $(call tests_of,keras) tests/frameworks/test_corrected_steps.py -k keras || exit 1; \
	done

examples: $(READY) ## Run each example in a new environment with only the extras that it names
	$(PYTEST) tests/examples

tracking: $(TRACKING)/.ready ## spec.tracking with a real MLflow server on loopback, and TensorBoard's reader
	$(PYTEST) -m slow tests/tracking

# Ray contacts outside addresses by default, so the test runs it in a network namespace with only loopback.
ray: $(READY) ## Simulate on Ray clusters: with a node that is killed, and with stand-ins for GPUs (Linux)
	$(BIN)/python -m pip install --quiet -c constraints.txt -e '.[ray]'
	$(PYTEST) tests/ray

kind: $(READY) ## `make e2e` on a kind cluster of two nodes, with Docker or Podman: KUBERNETES=1.37
	hack/kind $(KUBERNETES)

TARGETS ?= test extended processes

coverage: $(READY) ## List the lines that no test reaches, also in child processes: TARGETS="unit processes"
	$(INSTALL) coverage==7.19.0
	$(BIN)/python hack/line-coverage $(if $(TARGETS),make --keep-going $(TARGETS))

##@ Other versions and platforms

# mypy discards a cache that another platform wrote, so each has its own.
lint-macos: $(READY) ## mypy with the standard library of macOS
	$(BIN)/mypy --platform darwin --cache-dir .mypy_cache/darwin

newest-python: $(READY) ## Run federations on the newest Python, with the newest packages
	PATH="$(abspath $(BIN)):$$PATH" hack/try-versions newest 3.15

lowest-versions: $(READY) ## Run federations with the lowest versions that pyproject.toml allows
	PATH="$(abspath $(BIN)):$$PATH" hack/try-versions lowest 3.14

# The tests of kubeconfigs use no API server. They compare with kubectl, which lacked several of their settings in 1.20.
oldest-kubernetes: $(READY) ## The operator's tests with the API server of Kubernetes 1.20, and the installations with 1.29 and 1.30
	METISFL_KUBERNETES_VERSION=1.20 hack/cluster api-server $(OLDEST)
	KUBEBUILDER_ASSETS=$(OLDEST)/kubernetes/bin $(PYTEST) --ignore tests/integration/operator/test_kubeconfigs.py tests/integration/operator
	for version in 1.29 1.30; do \
		METISFL_KUBERNETES_VERSION=$$version hack/cluster api-server $(OLDEST)-$$version && \
		KUBEBUILDER_ASSETS=$(OLDEST)-$$version/kubernetes/bin $(PYTEST) $(addprefix tests/integration/operator/,test_helm.py test_without_helm.py) || exit 1; \
	done

earlier-xgboost: $(READY) ## Exported trees in XGBoost 2.1 and 3.0 (Linux)
	for version in 2.1.4 3.0.5; do \
		folder=$(abspath $(VENV))/xgboost/$$version; \
		[ -d $$folder ] || $(BIN)/python -m pip install --quiet --no-deps --target $$folder xgboost-cpu==$$version || exit 1; \
		PYTHONPATH=$$folder $(BIN)/python -m pytest tests/unit/analyses/test_exported_trees.py || exit 1; \
	done

##@ Building

images: ## Build the three images and load them into the cluster, or push them: PUSH=registry/prefix TAG=1.0 PLATFORM=linux/amd64
	$(PYTHON) hack/images $(if $(PUSH),--push $(PUSH)) $(if $(TAG),--tag $(TAG)) $(if $(PLATFORM),--platform $(PLATFORM))

docs: $(READY) ## Make a searchable site of the documentation in build/docs
	$(BIN)/mkdocs build --strict

release: $(READY) ## Build wheel, source distribution, charts and images of the last commit in dist/
	$(BIN)/python hack/release $(if $(PLATFORM),--platform $(PLATFORM))

protos: $(READY) ## Generate the protobuf stubs
	hack/protos

crd: $(READY) ## Write the CRD into manifests and chart
	hack/crd

##@ Benchmarks

bench: $(READY) ## Measure this project for docs/measurements/benchmarks.md (long; nothing else may run)
	$(BIN)/python -m benchmarks.suite; status=$$?; $(BIN)/python -m benchmarks.report; exit $$status

bench-compare: $(READY) ## Compare with MetisFL 1.0, pfl-research, Flower and NVIDIA FLARE, from PyPI (OTHER=path: also with that metisfl command)
	$(BIN)/python -m benchmarks.compare.training
	$(BIN)/python -m benchmarks.experiments.simulators --pfl benchmarks/compare/.cache/pfl/bin/python --rounds 12 --output benchmarks/results
	$(BIN)/python -m benchmarks.compare
	$(BIN)/python -m benchmarks.large $(if $(OTHER),--other $(OTHER))
	$(BIN)/python -m benchmarks.report

bench-report: $(READY) ## Write docs/measurements/benchmarks.md, its plot and the README's figures from benchmarks/results
	$(BIN)/python -m benchmarks.report

##@ Environment

venv: $(READY) ## Create .venv with everything that run and test need

# The operator's tests use the API server in KUBEBUILDER_ASSETS, or one from conda-forge.
apiserver:
	@[ -n "$(KUBEBUILDER_ASSETS)" ] || $(PYTHON) hack/cluster api-server $(VENV) || echo "tests that need an API server will be skipped"

kernels: $(if $(wildcard $(READY)),$(READY),$(CONTROLLER)) ## Compile the aggregation kernels, which the first test would otherwise do
	$(BIN)/python -c "from tests.support.kernels import compile_once; compile_once()"

cluster-up: ## Start a Kubernetes (Debian, root, no Docker)
	hack/cluster up

cluster-down: ## Stop it
	hack/cluster down

clean: ## Remove the virtual environment and caches
	rm -rf $(VENV) .pytest_cache .mypy_cache .ruff_cache .hypothesis .import_linter_cache dist build

# torch goes first and by its exact version. hack/torch-index finds its CPU build; TORCH_INDEX names a mirror or a folder.
TORCH := $$($(BIN)/python hack/torch-index) "$$(grep '^torch==' constraints.txt)"

# The controller's packages come first, so that `make test` can compile the kernels while it installs the others.
.SECONDARY: $(CONTROLLER)
$(CONTROLLER): pyproject.toml constraints.txt
	@$(PYTHON) hack/check-python
	$(PYTHON) -m venv $(VENV)
	$(BIN)/python -m pip install --quiet --upgrade pip
	@echo "installing the pinned packages, a minute or two …"
	$(INSTALL) -c constraints.txt -e '.[controller]'
	@touch $(CONTROLLER)

# Installing the project again would remove it for a moment, so this installs only its requirements.
$(READY): $(CONTROLLER)
	$(INSTALL) --no-deps $(TORCH)
	$(BIN)/python hack/requirements dev > $(VENV)/requirements.txt
	$(INSTALL) -c constraints.txt -r $(VENV)/requirements.txt
	@touch $(READY)

$(RUNNABLE): pyproject.toml constraints.txt
	@$(PYTHON) hack/check-python
	$(PYTHON) -m venv $(VENV)
	@echo "installing what the example needs, about a minute …"
	$(INSTALL) --no-deps $(TORCH)
	$(INSTALL) -c constraints.txt -e '.[local,sklearn,torch]'
	@touch $(RUNNABLE)

$(ADAPTERS): $(READY) constraints-flower.txt Makefile
	@echo "installing JAX, Keras, Lightning, Transformers and Flower, a minute or two …"
	$(INSTALL) -c constraints.txt flax jax keras lightning onnx onnxruntime onnxscript optax peft transformers
	$(PYTHON) -m venv $(FLOWER)
	$(FLOWER)/bin/python -m pip install --quiet --no-compile -c constraints-flower.txt -e '.[local,flower,sklearn]' hypothesis pytest pytest-asyncio pytest-timeout
	@touch $(ADAPTERS)

$(TENSORFLOW): $(ADAPTERS)
	@echo "installing TensorFlow, some minutes …"
	$(BIN)/python -m pip install --quiet -c constraints.txt -e '.[jax,keras,tensorflow-cpu,transformers]' bitsandbytes trl
	$(FLOWER)/bin/python -m pip install --quiet $(TORCH)
	@touch $(TENSORFLOW)

$(TRACKING)/.ready: $(READY)
	$(PYTHON) -m venv $(TRACKING)
	$(TRACKING)/bin/python -m pip install --quiet mlflow==3.19.0 tensorboard==2.22.0
	@touch $@
