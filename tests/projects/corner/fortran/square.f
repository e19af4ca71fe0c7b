C     The fixed form, with a statement on two lines.
      SUBMODULE (SHA
     &PES) SQUARE
      CONTAINS
      MODULE PROCEDURE AREA
      INTEGER UNUSED
      AREA = SIDE * SIDE
      END PROCEDURE
      END
