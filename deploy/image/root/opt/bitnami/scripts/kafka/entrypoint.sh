#!/bin/bash
# Commands written for other images begin with their entry point. The node needs no preparation.
exec "$@"
