module pennon

go 1.22
