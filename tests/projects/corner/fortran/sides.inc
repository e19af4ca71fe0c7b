  integer, parameter :: sides = 4
