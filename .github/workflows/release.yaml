# Publishes a release from a tag such as v1.2.0, which must be the version in pyproject.toml.
#
# Everything is published under this repository's own name: images and charts in the registry ghcr.io, packages and
# checksums on the release's page. Images, charts and packages are signed, with provenance and a list of their parts.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  tests:
    uses: ./.github/workflows/ci.yaml

  packages:
    name: wheel, source distribution, charts
    needs: tests
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: read
      id-token: write # signatures
      attestations: write
    outputs:
      registry: ${{ steps.names.outputs.registry }}
      version: ${{ steps.names.outputs.version }}
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - id: names
        run: |
          echo "registry=ghcr.io/${GITHUB_REPOSITORY,,}" >> "$GITHUB_OUTPUT"
          echo "version=${GITHUB_REF_NAME#v}" >> "$GITHUB_OUTPUT"
      - run: python -m pip install -c constraints.txt build helm-python-sdk
      - run: >-
          python hack/release --without-images --tag "$GITHUB_REF_NAME"
          --registry "${{ steps.names.outputs.registry }}" --repository "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
      - uses: actions/upload-artifact@v7
        with:
          name: source
          path: dist/source
          include-hidden-files: true
      - uses: anchore/sbom-action@v0
        with:
          path: dist/source
          format: spdx-json
          output-file: dist/sbom.spdx.json
          upload-artifact: false
          upload-release-assets: false
      # GitHub refuses attestations in a private repository, unless it belongs to an Enterprise Cloud account.
      - uses: actions/attest-build-provenance@v3
        if: ${{ !github.event.repository.private || vars.ATTEST_PACKAGES == 'true' }}
        with:
          subject-checksums: dist/SHA256SUMS
      - uses: actions/upload-artifact@v7
        with:
          name: packages
          path: |
            dist
            !dist/source

  images:
    name: image ${{ matrix.role }}
    needs: packages
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    permissions:
      packages: write
      id-token: write
    strategy:
      matrix:
        role: [controller, learner, operator]
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: source
      - uses: docker/setup-qemu-action@v4
      - uses: docker/setup-buildx-action@v4
      - uses: sigstore/cosign-installer@v3
      - uses: docker/login-action@v4
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ secrets.GITHUB_TOKEN }}
      - id: build
        uses: docker/build-push-action@v7
        with:
          context: .
          file: Dockerfile.${{ matrix.role }}
          platforms: linux/amd64,linux/arm64
          push: true
          tags: ${{ needs.packages.outputs.registry }}/metisfl-${{ matrix.role }}:${{ needs.packages.outputs.version }}
          provenance: mode=max
          sbom: true
      - run: cosign sign --yes "${{ needs.packages.outputs.registry }}/metisfl-${{ matrix.role }}@${{ steps.build.outputs.digest }}"

  # This job comes last, so that nobody can install a chart whose images do not exist.
  publish:
    name: charts and the release's page
    needs: [packages, images]
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write # the release's page
      packages: write
      id-token: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: packages
          path: dist
      - uses: azure/setup-helm@v5
      - uses: sigstore/cosign-installer@v3
      - uses: docker/login-action@v4
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ secrets.GITHUB_TOKEN }}
      - name: Publish and sign the charts
        env:
          CHARTS: ${{ needs.packages.outputs.registry }}/charts
        run: |
          for chart in dist/*.tgz; do
            digest=$(helm push "$chart" "oci://$CHARTS" 2>&1 | tee /dev/stderr | sed -n 's/^Digest: //p')
            name=$(helm show chart "$chart" | sed -n 's/^name: //p')
            cosign sign --yes "$CHARTS/$name@$digest"
          done
      - name: Write the release's page
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
          REGISTRY: ${{ needs.packages.outputs.registry }}
          VERSION: ${{ needs.packages.outputs.version }}
        run: |
          pages="https://github.com/$GITHUB_REPOSITORY/releases/download/$GITHUB_REF_NAME"
          cat > notes.md <<END
          Install the operator:

              helm install metisfl oci://$REGISTRY/charts/metisfl --version $VERSION --namespace metisfl-system --create-namespace

          Train on one machine, or join a federation from a site:

              pip install "metisfl-operator[local] @ $pages/metisfl_operator-$VERSION-py3-none-any.whl"
              pip install "metisfl-operator[learner] @ $pages/metisfl_operator-$VERSION-py3-none-any.whl"
          END
          gh release create "$GITHUB_REF_NAME" --verify-tag --title "$VERSION" --notes-file notes.md --generate-notes \
            dist/*.whl dist/*.tar.gz dist/*.tgz dist/SHA256SUMS dist/sbom.spdx.json
