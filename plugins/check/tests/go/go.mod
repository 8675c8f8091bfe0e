module engine

go 1.27.0
