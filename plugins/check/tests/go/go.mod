module engine

go 1.20
